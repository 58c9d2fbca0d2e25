import { expect, test } from "vitest";
import { scopeRunsToTenant } from "../../../src/auth/tenant-isolation.ts";
import { systemPorts } from "../../../src/ports.ts";
import { startCluster } from "../service/eu-cluster.ts";

test.each([{ threadId: 42 }, { threadId: null }, { threadId: ["t"] }, { runId: 42 }])(
  "rejects %j as invalid",
  async (ids) => {
    await using stack = new AsyncDisposableStack();
    const runs = scopeRunsToTenant((await startCluster(stack)).runs, "acme", systemPorts.ids);
    await expect(runs.submit({ graph: "g", ...ids } as never)).rejects.toMatchObject({ code: "InvalidArgument" });
  },
);

import { resolve } from "node:path";
import { expect, test, vi } from "vitest";
import { startLocalCluster } from "../../../bin/server/connect-or-start-cluster.ts";
import { errorWith } from "../../support/error-matchers.ts";

test("serve refuses its default file in production, before it starts a worker", async () => {
  vi.stubEnv("NODE_ENV", "production");
  await expect(startLocalCluster({} as never, {} as never)).rejects.toThrow(
    errorWith("FailedPrecondition", {}, `AGENTMATIC_SQLITE_PATH=${resolve(".agentmatic/serve.db")}`),
  );
});

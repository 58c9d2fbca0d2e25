/** Tests `queue.scope: "cluster"` through the public API, with real servers on SQLite. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test, vi } from "vitest";
import { ClusterConfig, connectRuns } from "../../../../adapters/cluster/mod.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { entrypoint } from "../../../../src/mod.ts";
import type { RunsApi } from "../../../../src/run/api/runs-api.ts";
import { freeAddresses } from "../../../support/free-port.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("Connected to worker", "Cannot connect to worker", "became the Raft leader");

const queue = { scope: "cluster", perKey: { concurrency: 2, waiting: 4 } } as const;

test.each(["coordinators", "peers"])("three %s share a key's limits", async (kind) => {
  await using stack = new AsyncDisposableStack();
  const closing = <T extends { close(): Promise<unknown> }>(resource: T) =>
    stack.adopt(resource, async () => void (await resource.close()));
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-limits-"));
  stack.defer(() => rmSync(folder, { recursive: true, force: true }));
  const store = closing(new SqliteSaver({ path: join(folder, "store.db") }));
  const gate = Promise.withResolvers<void>();
  let [active, peak] = [0, 0];
  const graph = entrypoint("gated", async () => {
    peak = Math.max(peak, ++active);
    await gate.promise;
    return --active;
  });
  const options = { graphs: [graph], store, slots: 12, drainMs: 0 };
  const addresses = await freeAddresses(3);
  let replicas: RunsApi[];
  if (kind === "peers") {
    const start = async (listen: string, index: number) => {
      const peer = { peers: addresses, dataDir: join(folder, `raft-${index}`), queue };
      const worker = closing(await serveWorker({ ...options, listen, peer }));
      await vi.waitUntil(() => worker.ready().ok, { timeout: 30_000 });
      return closing(connectRuns(listen));
    };
    replicas = await Promise.all(addresses.map(start));
  } else {
    const workers = addresses.slice(0, 1);
    closing(await serveWorker({ ...options, listen: workers[0]! }));
    const createConfig = () => closing(new ClusterConfig({ topology: "coordinator-worker", workers, queue }));
    replicas = addresses.map(() => createConfig().coordinator(store).runs);
  }
  const submit = (i: number) => replicas[i % 3]!.submit({ graph: "gated", runId: `r${i}`, input: 0, key: "acme" });

  for (const i of [0, 1]) await submit(i);
  await vi.waitUntil(() => active === 2, { timeout: 30_000 });
  for (const i of [2, 3, 4, 5]) await submit(i);
  await expect(submit(6)).rejects.toMatchObject({ code: "ResourceExhausted" });
  gate.resolve();
  for (let i = 0; i < 6; i++) expect((await replicas[0]!.wait(`r${i}`)).run.status).toBe("succeeded");
  expect(peak).toBe(2);
});

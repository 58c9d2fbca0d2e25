/** Tests a user-defined placement strategy with real workers. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, expect, it } from "vitest";
import { ClusterConfig, type Strategy } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { node } from "../../../../adapters/node/runtime.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { serveWorker } from "../../../../adapters/worker/serve-worker.ts";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import { silentLogger } from "../../../../src/ports.ts";

const closers: (() => Promise<unknown>)[] = [];
afterEach(async () => {
  for (const close of closers.splice(0).reverse()) await close();
});

const ports = { ...node.ports, logger: silentLogger };

function graph(answer: string) {
  return new StateGraph({ by: Annotation<string>() }).addNode("sign", () => ({ by: answer })).addEdge(START, "sign");
}

it("a custom strategy chooses each run's worker by its thread ID", async () => {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-strategy-"));
  closers.push(() => rm(folder, { recursive: true, force: true }));
  const addresses: string[] = [];
  for (const name of ["one", "two", "three"]) {
    const options = { listen: "127.0.0.1:0", graphs: { sign: graph(name).compile({ name: "sign" }) } };
    const server = await serveWorker({ ...node, ports }, { ...options, store: `sqlite:${join(folder, "store.db")}` });
    closers.push(() => server.close({ drainMs: 0 }));
    addresses.push(formatAddress(server.address));
  }
  const byNumber: Strategy = {
    name: "by number",
    choose: (workers, { threadId }) =>
      workers.find(({ address }) => address === addresses[Number(threadId)]) ?? workers[0]!,
  };
  const cluster = new ClusterConfig({
    topology: "coordinator-worker",
    workers: addresses,
    loadBalancing: byNumber,
    ports,
  });
  closers.push(() => cluster.close());
  const checkpointer = new SqliteSaver({ path: join(folder, "store.db") });
  closers.push(() => checkpointer.close());
  const compiled = graph("here").compile({ name: "sign", checkpointer, cluster });
  for (const threadId of ["2", "0", "1", "2", "2"]) {
    const { by } = await compiled.invoke({}, { threadId });
    expect(by).toBe(["one", "two", "three"][Number(threadId)]);
  }
});

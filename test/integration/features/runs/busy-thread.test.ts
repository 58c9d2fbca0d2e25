/** P15: `whenBusy` decides what happens to a thread's active run when a new run arrives. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker, type WorkerServer } from "../../../../adapters/node/mod.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { until } from "../../../support/wait.ts";

const gates = new Map<string, PromiseWithResolvers<void>>();
const started: string[] = [];

const graph = () =>
  new StateGraph({ log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }) })
    .addNode("one", () => ({ log: ["one"] }))
    .addNode("two", async (_state, ctx) => {
      started.push(ctx.runId);
      await gates.get(ctx.runId)?.promise;
      return { log: ["two"] };
    })
    .addEdge(START, "one")
    .addEdge("one", "two");

const folder = mkdtempSync(join(tmpdir(), "multitask-"));
const memory = new MemoryStore();
const stores: Record<string, () => Saver> = {
  memory: () => new MemorySaver({ store: memory }),
  sqlite: () => new SqliteSaver({ path: join(folder, "runs.db") }),
};
afterAll(() => rmSync(folder, { recursive: true, force: true }));

describe.each(["memory", "sqlite"])("a busy thread, on %s", (store) => {
  let worker: WorkerServer;
  let config: ClusterConfig;
  const savers: Saver[] = [];
  const open = () => {
    const saver = stores[store]!();
    savers.push(saver);
    return saver;
  };
  beforeAll(async () => {
    worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [graph().compile({ name: "g" })], store: open() });
    config = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)] });
  });
  afterAll(async () => {
    for (const gate of gates.values()) gate.resolve();
    await config.close();
    await worker.close({ drainMs: 0 });
    for (const saver of savers) await saver.close();
  });

  describe.each(["this process", "a cluster"])("in %s", (location) => {
    it.each([
      ["enqueue", ["zero", "a", "one", "two", "b", "one", "two"]],
      ["interrupt", ["zero", "a", "one", "b", "one", "two"]],
      ["rollback", ["zero", "b", "one", "two"]],
    ] as const)("%s", async (whenBusy, expected) => {
      const saver = open();
      await saver.setup();
      const compiled = graph().compile({
        name: "g",
        checkpointer: saver,
        ...(location === "a cluster" ? { cluster: config } : {}),
      });
      const id = (name: string) => `${name} ${store} ${location} ${whenBusy}`;
      const threadId = id("t");
      await compiled.updateState({ threadId }, { log: ["zero"] }, "two");
      gates.set(id("a"), Promise.withResolvers());
      const first = compiled.invoke({ log: ["a"] }, { threadId, runId: id("a") }).catch((error: unknown) => error);
      await until(() => started.includes(id("a")), { what: "the first run's second step" });
      const second = compiled.invoke({ log: ["b"] }, { threadId, runId: id("b"), whenBusy });
      if (whenBusy === "enqueue") gates.get(id("a"))!.resolve();
      expect((await second).log).toEqual(expected);
      if (whenBusy !== "enqueue") expect(await first).toMatchObject({ code: "Cancelled" });
    });
  });
});

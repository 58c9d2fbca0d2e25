/** A store error, classified or not, does not fail an accepted run the first time it appears. */
import { describe, expect, it } from "vitest";
import { AgentmaticError, Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { virtualPorts } from "../../../../src/testing/virtual-clock.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";

const config = { threadId: "t" };

/** A graph with parallel nodes on a saver whose `method` calls `fail` for the next `outage.calls` calls. */
function setUp(method: "commit" | "putWrites" | "get", fail: () => unknown) {
  const store = new MemorySaver();
  const outage = { calls: 0 };
  const checkpointer = overrideMethods<Saver>(store, {
    [method]: (...args: unknown[]) => (outage.calls-- > 0 ? fail() : Reflect.apply(store[method], store, args)),
  });
  const ports = virtualPorts();
  const executed: string[] = [];
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("fast", () => void executed.push("fast"))
    .addNode("slow", async ({ n }) => {
      executed.push("slow");
      await new Promise<void>((resolve) => ports.timers.after(500, resolve));
      return { n: n + 1 };
    })
    .addEdge(START, "fast")
    .addEdge(START, "slow")
    .compile({ checkpointer, ports });
  return { store, outage, executed, invoke: (n: number) => ports.clock.settle(graph.invoke({ n }, config)) };
}

const failures: Record<string, () => unknown> = {
  "a plain rejection": () => Promise.reject(new Error("quota exceeded")),
  "a rejection with a string": () => Promise.reject("quota exceeded"),
  "a synchronous throw": () => {
    throw new TypeError("fetch failed");
  },
  "a timeout": () => Promise.reject(new AgentmaticError("Timeout", "slow store")),
  "a missing database": () => Promise.reject(new AgentmaticError("FailedPrecondition", "no such database")),
};

describe.each(["commit", "putWrites", "get"] as const)("%s", (method) => {
  it.each(Object.entries(failures))("is retried after %s, and no node runs twice", async (_, fail) => {
    const { outage, executed, invoke } = setUp(method, fail);
    await invoke(0);
    outage.calls = 3;
    expect(await invoke(10)).toEqual({ n: 11 });
    expect(outage.calls).toBeLessThan(0);
    expect(executed).toEqual(["fast", "slow", "fast", "slow"]);
  });
});

it("keeps the run recoverable when an unclassified error persists", async () => {
  const { store, outage, invoke } = setUp("putWrites", failures["a plain rejection"]!);
  const statuses = async () => (await store.listRuns({ ...config, limit: 10 })).map(({ state }) => state.status);
  outage.calls = Number.POSITIVE_INFINITY;
  await expect(invoke(0)).rejects.toMatchObject({ code: "Internal", details: { runId: expect.any(String) } });
  expect(await statuses()).toEqual(["running"]);
  outage.calls = 0;
  await invoke(10);
  expect(await statuses()).toEqual(["succeeded", "succeeded"]);
});

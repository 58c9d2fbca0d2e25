// Copies pruned, delta-encoded threads into every store.
import { describe, expect, test } from "vitest";
import { AgentmaticError } from "../../../src/errors.ts";
import { Annotation, END, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { copyThread } from "../../../src/storage/transfer/mod.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { sampled } from "../../support/seed.ts";
import { harness as memory } from "./memory.ts";
import { harness as postgres } from "./postgres.ts";
import { harness as redis } from "./redis.ts";
import { harness as s3 } from "./s3.ts";
import { harness as sqlite } from "./sqlite.ts";

const steps = 10;

function buildGrowingGraph(checkpointer: Saver) {
  const log = Annotation<string[], string[]>({ reducer: (all, more) => [...all, ...more], default: () => [] });
  return new StateGraph({ log })
    .addNode("add", ({ log: all }) => ({ log: [`${all.length}${"x".repeat(1024 * 1024)}`] }))
    .addEdge(START, "add")
    .addConditionalEdges("add", ({ log: all }) => (all.length % steps === 0 ? END : "add"), ["add", END])
    .compile({ name: "grows", checkpointer });
}

describe.each(sampled([memory, sqlite, postgres, redis, s3], 3).map((entry) => [entry.name, entry] as const))(
  "%s",
  (_, harness) => {
    test("copies a pruned thread with a large list onto a thread whose run never started", async () => {
      await using stack = new AsyncDisposableStack();
      const context = await harness.create();
      stack.defer(() => context.dispose());
      const saver = await context.open();
      const from = new MemorySaver();
      const { log } = await buildGrowingGraph(from).invoke({ log: [] }, { threadId: "a" });
      await from.prune({ threadId: "a" });
      const graph = buildGrowingGraph(saver);
      await expect(graph.invoke({ log: [] }, { threadId: "a", signal: AbortSignal.abort() })).rejects.toThrow(
        errorWith("Cancelled"),
      );
      await copyThread(saver, "a", { threadId: "b" });
      expect(await saver.threads({ limit: 10 })).toEqual(["a", "b"]);

      const full = new AgentmaticError("StateNotSerializable", "no room");
      const broken = new Proxy(saver, {
        get: (target, name) => {
          const value: unknown = Reflect.get(target, name, target);
          if (typeof value !== "function") return value;
          return name === "renew" ? () => Promise.reject(full) : value.bind(target);
        },
      });
      await expect(copyThread(from, "a", { to: broken })).rejects.toBe(full);
      expect([await saver.head("a"), await saver.listRuns({ threadId: "a", limit: 10 })]).toEqual([undefined, []]);

      expect((await copyThread(from, "a", { to: saver, threadId: "b" })).checkpoints).toBe(1);
      expect((await graph.getState({ threadId: "b" }))?.values).toEqual({ log });
      await saver.prune({ threadId: "b" });
      expect((await graph.invoke({ log: ["on"] }, { threadId: "b" })).log.slice(0, steps + 1)).toEqual([...log, "on"]);
    }, 120_000);
  },
);

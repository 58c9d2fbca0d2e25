// @isolate It measures the process's memory.
/** Regression tests for in-process runs. */
import { expect, test, vi } from "vitest";
import type { AgentmaticError } from "../../../../src/errors.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { end as endState } from "../../../../src/run/lifecycle/state-transitions.ts";
import { buildRunSpec } from "../../../../src/run/request/build-run-spec.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { admitRun } from "../../../../src/testing/conformance/fixtures.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { retainedMemory } from "../../../support/measure/retained-memory.ts";
import { queueManyRuns } from "../../../support/runs/queue-many-runs.ts";
import { until } from "../../../support/wait.ts";

const list = () => Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });

/** Adds latency to every call, as a network would. */
function withLatency(saver: MemorySaver): Saver {
  return new Proxy<Saver>(saver, {
    get(target, name) {
      const value = Reflect.get(target, name, target) as unknown;
      if (typeof value !== "function") return value;
      return async (...args: unknown[]) => {
        await new Promise((resolve) => setTimeout(resolve, 2));
        const result: unknown = await value.apply(target, args);
        await new Promise((resolve) => setTimeout(resolve, 2));
        return result;
      };
    },
  });
}

test("serializes concurrent calls on a thread, and each executes its own run", async () => {
  const starts: string[] = [];
  const graph = new StateGraph({ name: Annotation<string>(), log: list() })
    .addNode("a", async (s, ctx) => {
      starts.push(`${s.name} ${ctx.attempt} ${ctx.epoch}`);
      await new Promise((resolve) => setTimeout(resolve, 20));
      return { log: [s.name] };
    })
    .addEdge(START, "a")
    .compile({ checkpointer: withLatency(new MemorySaver()) });
  const stream = async (name: string) => {
    const parts: unknown[] = [];
    for await (const part of graph.stream({ name }, { threadId: "t", streamMode: "updates" })) parts.push(part);
    return parts;
  };
  const all = await Promise.all(["x", "y", "z"].map(stream));
  expect(starts).toHaveLength(3);
  expect(all).toEqual(["x", "y", "z"].map((name) => [{ a: { log: [name] } }]));
});

function oneStepGraph(saver: Saver) {
  return new StateGraph({ log: list() })
    .addNode("a", () => ({ log: ["a"] }))
    .addEdge(START, "a")
    .compile({ name: "g", checkpointer: saver });
}

test("fails instead of hanging if a run of another graph version holds the thread", async () => {
  const saver = new MemorySaver();
  const { plan } = oneStepGraph(saver);
  const abandoned = buildRunSpec(
    {
      threadId: "t",
      graph: { name: "g", version: "v1" },
      kind: "input",
      input: new Uint8Array([1, 123, 125]),
      maxSteps: 9,
    },
    systemPorts,
  );
  await saver.admit({ spec: abandoned, coordinator: null, whenBusy: "reject" });
  await expect(oneStepGraph(saver).invoke({}, { threadId: "t" })).rejects.toThrow(
    errorWith("FailedPrecondition", {}, "v1"),
  );
  expect(plan.version).not.toBe("v1");
});

test("rejects a run with a residency rule if the process's region is unknown", async () => {
  const store = new MemoryStore();
  const graph = oneStepGraph(new MemorySaver({ store, region: "us-east-1" }));
  const residency = { regions: ["eu-west-1"] };
  await expect(graph.invoke({}, { threadId: "t", residency })).rejects.toMatchObject({ code: "ResidencyViolation" });
});

test("dead-letters a run that repeatedly crashes its process", async () => {
  let nowMs = 0;
  const store = new MemoryStore();
  let runs = 0;
  // Simulates a crash: the node never returns and the lease is not renewed, so the next process takes over.
  const startProcess = () => {
    const saver = new MemorySaver({ store });
    const dying = new Proxy<Saver>(saver, {
      get(target, name) {
        if (name === "renew") return () => new Promise(() => {});
        const value = Reflect.get(target, name, target) as unknown;
        return typeof value === "function" ? value.bind(target) : value;
      },
    });
    const ports = {
      ...systemPorts,
      clock: { monotonicMs: () => nowMs, wallMs: () => 0 },
      timers: {
        after(_ms: number, run: () => void) {
          const handle = setImmediate(() => {
            nowMs += 50;
            run();
          });
          return () => clearImmediate(handle);
        },
      },
    };
    return new StateGraph({ log: list() })
      .addNode("bad", () => {
        runs++;
        return new Promise<never>(() => {});
      })
      .addEdge(START, "bad")
      .compile({ name: "g", checkpointer: dying, ports });
  };
  const errorCodes: unknown[] = [];
  for (let i = 0; i < 8; i++) {
    const before = runs;
    startProcess()
      .invoke({}, { threadId: "t", runId: "r", maxAttempts: 3 })
      .catch((thrown: AgentmaticError) => errorCodes.push(thrown.code));
    for (let waited = 0; waited < 2_000 && runs === before && errorCodes.length === 0; waited++) {
      await new Promise((resolve) => setImmediate(resolve));
    }
    if (errorCodes.length > 0) break;
  }
  expect(runs).toBeLessThanOrEqual(4);
  expect((await new MemorySaver({ store }).getRun("r"))?.state.status).toBe("dead");
});

test("executes two concurrent calls with the same runId once", async () => {
  let ran = 0;
  const memory = new MemorySaver();
  const saver = withLatency(memory);
  const getRun = vi.spyOn(memory, "getRun");
  const graph = new StateGraph({ log: list() })
    .addNode("a", async () => {
      ran++;
      getRun.mockClear();
      await until(() => getRun.mock.calls.length >= 2, { what: "the second call to poll the running run" });
      return { log: ["a"] };
    })
    .addEdge(START, "a")
    .compile({ checkpointer: saver });
  const call = () => graph.invoke({}, { threadId: "t", runId: "r" });
  expect(await Promise.all([call(), call()])).toEqual([{ log: ["a"] }, { log: ["a"] }]);
  expect(ran).toBe(1);
});

test("waits for a run of any graph that a live coordinator has queued", async () => {
  const saver = new MemorySaver();
  const before = buildRunSpec(
    {
      threadId: "t",
      graph: { name: "other", version: "v1" },
      kind: "input",
      input: new Uint8Array([1, 123, 125]),
      maxSteps: 9,
    },
    systemPorts,
  );
  const { record } = await saver.admit({ spec: before, coordinator: "alive", whenBusy: "reject" });
  const polls = vi.spyOn(saver, "listRuns");
  const heartbeats = setInterval(() => void saver.beat("alive"), 20);
  const running = oneStepGraph(saver).invoke({}, { threadId: "t" });
  running.catch(() => undefined);
  // Without a coordinator, the call would give up after six polls.
  await until(() => polls.mock.calls.length >= 12, { what: "the call to poll the thread several times" });
  await saver.updateRun(before.runId, endState(record, "cancelled", { checkpointId: null }));
  clearInterval(heartbeats);
  expect((await running).log).toEqual(["a"]);
});

test("finds the run that holds a thread behind more than a page of queued runs", async () => {
  const saver = new MemorySaver();
  await admitRun(saver, { threadId: "t", runId: "holder" });
  await queueManyRuns(saver, "t");
  await expect(oneStepGraph(saver).invoke({}, { threadId: "t" })).rejects.toMatchObject({
    code: "FailedPrecondition",
    message: expect.stringContaining("holder"),
  });
});

test("bounds the memory of unread events within a step", { timeout: 30_000 }, async () => {
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("talk", async (_s, ctx) => {
      for (let i = 0; i < 5_000; i++) {
        ctx.stream("x".repeat(20_000));
        if (i % 100 === 0) await new Promise((resolve) => setTimeout(resolve));
      }
      emitted.resolve();
      return { n: 1 };
    })
    .addEdge(START, "talk")
    .compile({ checkpointer: new MemorySaver() });
  const emitted = Promise.withResolvers<void>();
  const before = (await retainedMemory()).arrayBuffers;
  const handle = await graph.start({ n: 0 }, { threadId: "t" }, ["custom"]);
  await emitted.promise;
  const retainedBytes = (await retainedMemory()).arrayBuffers - before;
  for await (const _event of handle.events) break;
  expect(retainedBytes).toBeLessThan(50_000_000);
});

test("fails a queued run at its deadline while another process holds the thread", async () => {
  const store = new MemoryStore();
  let release = () => {};
  const graph = () =>
    new StateGraph({ log: list() })
      .addNode("hold", async () => {
        await new Promise<void>((resolve) => {
          release = resolve;
        });
        return { log: ["held"] };
      })
      .addEdge(START, "hold")
      .compile({ name: "g", checkpointer: new MemorySaver({ store }) });
  const first = graph().invoke({}, { threadId: "t" });
  const late = graph().invoke({}, { threadId: "t", timeout: 100 });
  await expect(late).rejects.toMatchObject({
    code: "DeadlineExceeded",
    details: { reason: "queued" },
  });
  release();
  expect(await first).toEqual({ log: ["held"] });
});

test("validates IDs even without a checkpointer", async () => {
  const graph = new StateGraph({ log: list() })
    .addNode("a", () => ({ log: ["a"] }))
    .addEdge(START, "a")
    .compile({ name: "g" });
  for (const id of [5, "", {}]) {
    await expect(graph.invoke({}, { runId: id as string })).rejects.toThrow(invalidField("runId"));
    await expect(graph.invoke({}, { threadId: id as string })).rejects.toThrow(invalidField("threadId"));
  }
});

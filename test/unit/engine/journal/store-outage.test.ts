// Checks how a run handles a store that is temporarily unreachable or rejects a write.
import { describe, expect, it } from "vitest";
import { LocalRunner } from "../../../../src/engine/local/local-runner.ts";
import { AgentmaticError, type ErrorCode } from "../../../../src/errors.ts";
import { Annotation, MemorySaver, type NodeContext, START, StateGraph } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { limited } from "../../../../src/storage/savers.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { errorWith } from "../../../support/error-matchers.ts";

const calls = ["admit", "claim", "renew", "commit", "putWrites", "get", "getRun", "listRuns", "getDocument"] as const;
type Call = (typeof calls)[number];

const state = { log: Annotation<string[]>({ reducer: (log, more) => [...log, ...more], default: () => [] }) };
const thread = { threadId: "t" };
const durabilities = ["sync", "async", "exit"] as const;

function setUp(region = "") {
  const ports = virtualPorts();
  const store = new MemorySaver({ region });
  let outage = { untilMs: 0, only: calls as readonly Call[], code: "Unavailable" as ErrorCode };
  const failing = calls.map((call) => [
    call,
    async (...args: never[]) => {
      if (ports.clock.monotonicMs() < outage.untilMs && outage.only.includes(call)) {
        throw new AgentmaticError(outage.code, "simulated outage");
      }
      return await (store[call] as (...args: never[]) => unknown)(...args);
    },
  ]);
  const ran: string[] = [];
  return {
    ports,
    store,
    ran,
    options: { checkpointer: overrideMethods<Saver>(store, Object.fromEntries(failing)), ports, region },
    startOutage(ms: number, only: readonly Call[] = calls, code: ErrorCode = "Unavailable") {
      outage = { untilMs: ports.clock.monotonicMs() + ms, only, code };
    },
    node:
      (name: string, ms = 5, text = name) =>
      async () => {
        await sleep(ports.timers, ms);
        ran.push(name);
        return { log: [text] };
      },
  };
}

function singleNodeGraph(node: (state: unknown, context: NodeContext) => unknown) {
  return new StateGraph(state).addNode("a", node as never).addEdge(START, "a");
}

describe.each(durabilities)("with durability %s", (durability) => {
  const config = { ...thread, runId: "r", durability };

  it.each([14_000, 60_000])("a node cannot catch a %i ms outage as a task failure", async (outageMs) => {
    const { ports, options, startOutage, node, ran } = setUp();
    const graph = singleNodeGraph(async (_, context) => {
      if (ran.push("a") === 1) startOutage(outageMs);
      await sleep(ports.timers, 8_000);
      return await context.task("charge", node("paid")).catch(async () => {
        await sleep(ports.timers, outageMs);
        return { log: ["declined"] };
      });
    }).compile(options);
    const first = await ports.settle(graph.invoke({}, config)).catch((error: AgentmaticError) => error.code);
    expect(first).toEqual(outageMs < 30_000 ? { log: ["paid"] } : "Unavailable");
    await ports.advance(outageMs);
    expect(await ports.settle(graph.invoke({}, config))).toEqual({ log: ["paid"] });
    expect(ran.filter((name) => name === "paid")).toHaveLength(1);
  });

  it.each(["Unavailable", "PermissionDenied"] as const)("no node runs twice during 14 s of %s errors", async (code) => {
    const { ports, options, startOutage, node, ran } = setUp();
    const inner = singleNodeGraph(node("inner")).compile({ checkpointer: true });
    const graph = singleNodeGraph(() => {
      startOutage(14_000, calls, code);
      return node("a", 8_000)();
    })
      .addNode("b", () => {
        startOutage(1_000, ["get"], code);
        return {};
      })
      .addNode("c", inner)
      .addEdge("a", "b")
      .addEdge("b", "c")
      .compile(options);
    await ports.settle(graph.invoke({}, config));
    expect(ran).toEqual(["a", "inner"]);
  });

  const big = "x".repeat(5_000);
  type Node = ReturnType<typeof setUp>["node"];

  it.each([
    [
      "the last result",
      (node: Node) =>
        singleNodeGraph(node("a"))
          .addNode("b", node("b", 5, big))
          .addEdge("a", "b"),
      errorWith("StateNotSerializable", { path: "log" }, "log", 1_000),
    ],
    [
      "an earlier result",
      (node: Node) =>
        singleNodeGraph(node("a", 5, big))
          .addNode("b", node("b"))
          .addEdge("a", "b"),
      errorWith("StateNotSerializable", { path: "log" }, "log", 1_000),
    ],
    [
      "one of two parallel results",
      (node: Node) =>
        singleNodeGraph(node("a", 5, big))
          .addNode("b", node("b", 50))
          .addEdge(START, "b"),
      errorWith("StateNotSerializable", { path: "log" }, 1_000),
    ],
    ["an error", () => singleNodeGraph(() => Promise.reject(new Error(big))), /"a".*xxx/],
  ])("a run fails and releases its thread if %s is too large for the store", async (_, make, error) => {
    const { ports, store, node } = setUp();
    const graph = make(node).compile({ checkpointer: limited(store, { maxValueBytes: 1_000 }), ports });
    await expect(ports.settle(graph.invoke({}, config))).rejects.toThrow(error);
    const { status, outcome } = (await store.getRun("r"))!.state;
    expect(status).toBe("failed");
    expect(outcome?.checkpointId).toBe((await store.head("t"))?.checkpointId);
  });
});

it("a rollback retries a failed read", async () => {
  const { ports, store, options, node } = setUp();
  let failures = 1;
  const checkpointer = overrideMethods<Saver>(store, {
    async listRuns(query) {
      if (query.statuses?.[0] === "cancelled" && failures-- > 0)
        throw new AgentmaticError("Unavailable", "simulated outage");
      return await store.listRuns(query);
    },
  });
  const graph = singleNodeGraph(node("a", 1_000)).compile({ ...options, checkpointer });
  const old = graph.invoke({ log: ["old"] }, thread).catch((error: AgentmaticError) => error.code);
  await ports.advance(100);
  const result = await ports.settle(graph.invoke({ log: ["new"] }, { ...thread, whenBusy: "rollback" }));
  expect([result, await old, failures]).toEqual([{ log: ["new", "a"] }, "Cancelled", -1]);
});

it("a thread copy retries a failed read", async () => {
  const { ports, options, startOutage, node } = setUp();
  const graph = singleNodeGraph(node("a")).compile(options);
  await ports.settle(graph.invoke({}, { ...thread, runId: "r" }));
  startOutage(1_000, ["get"]);
  const { plan } = graph;
  const input = encodeValue({ kind: "copy", threadId: "t", checkpointId: "r.1" });
  const request = { threadId: "u", graph: { name: plan.name, version: plan.version }, events: [], input };
  const runner = new LocalRunner({ plan, saver: options.checkpointer, ports });
  const { end } = await runner.start({ ...request, kind: "update" });
  expect(await ports.settle(end)).toMatchObject({ status: "succeeded" });
});

it.each([1_000, 40_000])(
  "an accepted run survives %i ms of failed reads of the thread's residency rule",
  async (outageMs) => {
    const { ports, store, options, startOutage, node } = setUp("eu");
    let isNext = false;
    const checkpointer = overrideMethods<Saver>(options.checkpointer, {
      admit(admission) {
        if (isNext) startOutage(outageMs, ["getDocument"]);
        isNext = false;
        return store.admit(admission);
      },
    });
    const graph = singleNodeGraph(node("a")).compile({ ...options, checkpointer });
    await ports.settle(graph.invoke({}, thread));
    isNext = true;
    const again = () => ports.settle(graph.invoke({}, { ...thread, runId: "r" }));
    if (outageMs > 30_000) {
      await expect(again()).rejects.toMatchObject({ code: "Unavailable", details: { runId: "r" } });
      await ports.advance(outageMs);
    }
    expect(await again()).toEqual({ log: ["a", "a"] });
  },
);

it("a brief store authentication error does not fail a node with a shared limit", async () => {
  const { ports, options, startOutage, node } = setUp();
  const graph = new StateGraph(state)
    .addNode("a", node("a"), { sharedLimit: { name: "outage", requests: { perMinute: 6_000 } } })
    .addEdge(START, "a")
    .compile(options);
  startOutage(1_000, ["getDocument"], "Unauthenticated");
  expect(await ports.settle(graph.invoke({}, thread))).toEqual({ log: ["a"] });
});

it("a persistent store permission error fails the call but leaves the run recoverable", async () => {
  const { ports, options, startOutage, node } = setUp();
  const graph = new StateGraph(state)
    .addNode("a", node("a"), { sharedLimit: { name: "refused", requests: { perMinute: 6_000 } } })
    .addEdge(START, "a")
    .compile(options);
  startOutage(3_600_000, ["getDocument"], "PermissionDenied");
  const call = () => ports.settle(graph.invoke({}, { ...thread, runId: "r" }), { limitMs: 60_000 });
  await expect(call()).rejects.toMatchObject({ code: "PermissionDenied" });
  startOutage(0);
  expect(await call()).toEqual({ log: ["a"] });
});

it("an abort reason during a shared-limit wait is not mistaken for a store error", async () => {
  const { ports, options, node } = setUp();
  const sharedLimit = { name: "aborted", requests: { perMinute: 1, burst: 1 } };
  const inner = new StateGraph(state)
    .addNode("a", node("a"), { sharedLimit })
    .addNode("b", node("b"), { sharedLimit })
    .addEdge(START, "a")
    .addEdge("a", "b")
    .compile();
  const graph = singleNodeGraph(async (_, context) => {
    const abort = new AbortController();
    ports.timers.after(500, () => abort.abort(new AgentmaticError("PermissionDenied", "the CRM denied access")));
    return await inner.invoke({}, { ...context, signal: abort.signal }).catch(async () => await node("fallback")());
  }).compile(options);
  expect(await ports.settle(graph.invoke({}, thread))).toEqual({ log: ["fallback"] });
});

it("a queued call survives an outage without taking over the active run", async () => {
  const { ports, options, startOutage, node, ran } = setUp();
  const graph = singleNodeGraph(node("a", 8_000)).compile(options);
  const both = Promise.all([graph.invoke({ log: ["1"] }, thread), graph.invoke({ log: ["2"] }, thread)]);
  await ports.advance(200);
  startOutage(20_000);
  expect((await ports.settle(both))[1]).toEqual({ log: ["1", "a", "2", "a"] });
  expect(ran).toHaveLength(2);
});

it.each(["listRuns", "claim"] as const)("a queued call survives an outage of only %s", async (call) => {
  const { ports, options, startOutage, node } = setUp();
  const graph = singleNodeGraph(node("a", 1_000)).compile(options);
  const both = Promise.all([graph.invoke({ log: ["1"] }, thread), graph.invoke({ log: ["2"] }, thread)]);
  await ports.advance(200);
  startOutage(2_000, [call]);
  expect((await ports.settle(both))[1]).toEqual({ log: ["1", "a", "2", "a"] });
});

it("cancelling a run stops the retries of its lease renewal", async () => {
  const { ports, options, startOutage, node } = setUp();
  const cancel = new AbortController();
  const graph = singleNodeGraph(node("a", 8_000)).addNode("b", node("b")).addEdge("a", "b").compile(options);
  startOutage(60_000, ["renew"]);
  ports.timers.after(9_000, () => cancel.abort());
  const call = graph.invoke({}, { ...thread, signal: cancel.signal });
  await expect(ports.settle(call)).rejects.toMatchObject({ code: "Cancelled" });
  expect(await ports.runUntilIdle({ limitMs: 2_000 })).toBe(true);
});

it("a call that gives up reports its runId, so that a retry does not create a second run", async () => {
  const { ports, options, startOutage, node, ran } = setUp();
  const graph = singleNodeGraph(() => {
    if (ran.length === 0) startOutage(40_000);
    return node("a")();
  }).compile(options);
  const error = await ports.settle(graph.invoke({ log: ["in"] }, thread)).catch((thrown: unknown) => thrown);
  expect(error).toEqual(errorWith("Unavailable", { runId: expect.any(String) }, "simulated outage"));
  await ports.advance(40_000);
  const runId = String((error as AgentmaticError).details.runId);
  expect(await ports.settle(graph.invoke({ log: ["in"] }, { ...thread, runId }))).toEqual({ log: ["in", "a"] });
});

it("a call reports its runId if the admission response is lost", async () => {
  const { store, options, node } = setUp();
  const admit: Saver["admit"] = async (admission) => {
    await store.admit(admission);
    throw new AgentmaticError("Unavailable", "no answer");
  };
  const graph = singleNodeGraph(node("a")).compile({
    ...options,
    checkpointer: overrideMethods<Saver>(store, { admit }),
  });
  const error = await graph.invoke({}, thread).catch((thrown: unknown) => thrown);
  const [run] = await store.listRuns({ limit: 1 });
  expect(error).toMatchObject({ code: "Unavailable", details: { runId: run!.spec.runId } });
});

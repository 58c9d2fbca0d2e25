/** A run keeps its record while it is paused or has failed, and other requests use its thread meanwhile (P36 to P39). */
import { expect, test } from "vitest";
import { Annotation, Command, type NodeContext, START, StateGraph, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { collect } from "../../../support/collect.ts";
import { createDeployment } from "../job-apps.ts";

const state = { log: Annotation<string[]>({ reducer: (all, added) => [...all, ...added], default: () => [] }) };
const thread = { threadId: "t" };
const outcomeOf = (call: Promise<unknown>) =>
  call.then(
    () => "taken",
    ({ code, details }) => details.reason ?? code,
  );

/** Logs what `a`, `b` and `c` return, in this order. */
function chain(work: (name: string, ctx: NodeContext) => unknown = (name) => name) {
  const node = (name: string) => async (_: unknown, ctx: NodeContext) => ({ log: [String(await work(name, ctx))] });
  return new StateGraph(state)
    .addNode("a", node("a"))
    .addNode("b", node("b"))
    .addNode("c", node("c"))
    .addEdge(START, "a")
    .addEdge("a", "b")
    .addEdge("b", "c");
}

test("a run that continues from an update of an earlier checkpoint leaves its first branch as it was", async () => {
  const { ports, start } = createDeployment();
  const asks = chain((name, ctx) => (name === "c" ? ctx.interrupt("ok?") : name)).compile();
  const { graph } = (await start({ graph: asks })).graphs;
  const first = await ports.settle(graph.invoke({}, thread));
  const readHistory = async () =>
    (await collect(graph.getStateHistory(thread))).map(({ config, values }) => ({ config, values }));
  const before = await readHistory();

  await ports.settle(graph.updateState(before.at(-1)!.config, { log: ["edited"] }, "a"));
  const second = await ports.settle(graph.invoke(null, thread));

  expect(second.log).toEqual(["edited", "b"]);
  expect(second.__interrupt__![0]!.id).not.toBe(first.__interrupt__![0]!.id);
  expect((await readHistory()).slice(2)).toEqual(before);
  expect((await ports.settle(graph.invoke(new Command({ resume: "yes" }), thread))).log).toEqual([
    "edited",
    "b",
    "yes",
  ]);
});

test("a run that fails in its first step after a state update can be retried", async () => {
  const { ports, start } = createDeployment();
  let isBroken = true;
  const flaky = chain((name) => (name === "b" && isBroken ? Promise.reject(new Error("broken")) : name));
  const { graphs, runs } = await start({ graph: flaky.compile({ interruptBefore: ["b"] }) });
  await ports.settle(graphs.graph.invoke({}, { ...thread, runId: "r" }));
  await ports.settle(graphs.graph.updateState(thread, { log: ["edited"] }));
  expect(await ports.settle(outcomeOf(graphs.graph.invoke(null, thread)))).toBe("NodeFailed");
  isBroken = false;

  await ports.settle(runs.retry("r"));

  expect((await ports.settle(runs.wait("r"))).output).toEqual({ log: ["a", "edited", "b", "c"] });
});

test("new input ends a run that has paused after its last node", async () => {
  const { ports, start } = createDeployment();
  let isBroken = false;
  const flaky = chain((name) => (name === "b" && isBroken ? Promise.reject(new Error("broken")) : name));
  const { graphs, runs } = await start({ graph: flaky.compile() });
  await ports.settle(graphs.graph.invoke({}, { ...thread, runId: "first", interruptAfter: ["c"] }));
  isBroken = true;
  await ports.settle(outcomeOf(graphs.graph.invoke({}, { ...thread, runId: "second" })));
  isBroken = false;

  const { log } = await ports.settle(graphs.graph.invoke(null, thread));

  expect(log).toEqual(["a", "b", "c", "a", "b", "c"]);
  const statuses = await ports.settle(Promise.all(["first", "second"].map(async (id) => (await runs.get(id)).status)));
  expect(statuses).toEqual(["cancelled", "succeeded"]);
});

test.each(["a repeated answer", "a signal"])("%s does not pass a subgraph's breakpoint", async (cause) => {
  const { ports, start } = createDeployment();
  const executed: string[] = [];
  const inner = chain(async (name, ctx) => {
    if (name === "a") await ctx.interrupt("ok?");
    await sleep(ports.timers, 1_000);
    return executed.push(name);
  }).compile({ interruptBefore: ["b"] });
  const outer = new StateGraph(state).addNode("inner", inner).addEdge(START, "inner").compile();
  const { graphs, runs } = await start({ outer });
  await ports.settle(graphs.outer.invoke({}, thread));
  const answer = () => outcomeOf(graphs.outer.invoke(new Command({ resume: "yes" }), thread));

  const answered = answer();
  if (cause === "a signal") await ports.advance(500);
  const other = cause === "a signal" ? runs.signal({ ...thread, name: "other" }) : answer();
  await ports.settle(Promise.all([answered, other]));
  await ports.advance(60_000);

  expect(executed).toEqual(["a"]);
  await ports.settle(graphs.outer.invoke(null, thread));
  expect(executed).toEqual(["a", "b", "c"]);
});

test("a signal to the thread wakes its run after a fork has been refused", async () => {
  const { ports, start } = createDeployment();
  const waits = chain((name, ctx) => (name === "b" ? ctx.waitForSignal("go") : name)).compile();
  const { graphs, runs } = await start({ waits });
  await ports.settle(runs.submit({ graph: "graph", ...thread, runId: "r", input: {} }));
  await ports.advance(500);
  const earliest = (await collect(graphs.waits.getStateHistory(thread))).at(-1)!;
  const fork = graphs.waits.updateState(earliest.config, {}, "nowhere" as never);
  expect(await ports.settle(outcomeOf(fork))).toBe("InvalidArgument");

  await ports.settle(runs.signal({ ...thread, name: "go", payload: "went" }));
  await ports.advance(60_000);

  expect(await ports.settle(runs.get("r"))).toMatchObject({ status: "succeeded" });
});

test("input does not overtake an answer that was accepted while the run was working", async () => {
  const { ports, start } = createDeployment();
  const both = workflow("both", (asks: boolean, ctx) => {
    const ask = async (name: string) => {
      const answer = await ctx.interrupt(name);
      await sleep(ports.timers, 10_000);
      return answer;
    };
    return Promise.all((asks ? ["left", "right"] : []).map((name) => ctx.task(name, () => ask(name))));
  });
  const { runs } = await start({ both });
  await ports.settle(runs.submit({ graph: "both", ...thread, runId: "r", input: true }));
  await ports.advance(500);
  for (const { id, value } of (await runs.getState(thread)).interrupts) {
    await ports.settle(runs.resume({ ...thread, answer: { [id]: `${value}!` } }));
    await ports.advance(500);
  }

  await ports.settle(runs.submit({ graph: "both", ...thread, runId: "next", input: false, whenBusy: "enqueue" }));
  await ports.advance(60_000);

  expect(await ports.settle(runs.wait("r"))).toMatchObject({ output: ["left!", "right!"] });
  expect(await ports.settle(runs.get("next"))).toMatchObject({ status: "succeeded" });
});

test.each([
  ["a retry applies", "its coordinator"],
  ["a retry applies", "its worker"],
  ["the run takes again", "its coordinator"],
])("%s an accepted answer with which %s has let the run time out", async (how, who) => {
  const { ports, start } = createDeployment();
  const asks = chain((name, ctx) => (name === "b" ? ctx.interrupt("ok?") : name));
  const busy = workflow("busy", () => sleep(ports.timers, 10_000));
  const graph = asks.compile(who === "its worker" ? { cleanup: () => {} } : {});
  const { graphs, runs } = await start({ graph, busy }, { slots: 1 });
  const asked = await ports.settle(graphs.graph.invoke({}, { ...thread, runId: "r", timeout: 5_000 }));
  await ports.settle(graphs.busy.submit(undefined));
  const answer = () => ports.settle(runs.resume({ ...thread, answer: { [asked.__interrupt__![0]!.id]: "yes" } }));
  await answer();
  await ports.advance(20_000);
  expect(await ports.settle(runs.get("r"))).toMatchObject({ status: "failed", error: { code: "DeadlineExceeded" } });

  await (how === "a retry applies" ? ports.settle(runs.retry("r", { afterCleanup: true })) : answer());

  expect((await ports.settle(runs.wait("r"))).output).toEqual({ log: ["a", "yes", "c"] });
});

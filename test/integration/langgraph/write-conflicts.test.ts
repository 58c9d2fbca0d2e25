// Which writes between an invocation's read and its claim count as conflicts. The rules do not depend on the store.
import { interrupt, RunControl, START, StateGraph } from "@langchain/langgraph";
import { expect, it } from "vitest";
import { AgentmaticSaver, fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { toCompanionId } from "../../../src/run/store/langgraph-thread-ids.ts";
import { MemorySaver as Store } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { admitRun } from "../../../src/testing/conformance/fixtures.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";
import { mentioning } from "../../support/error-matchers.ts";
import { queueManyRuns } from "../../support/runs/queue-many-runs.ts";
import { until } from "../../support/wait.ts";
import { chainGraph, Gate, type Graph, State, twoInterruptsGraph, withDelayedClaim } from "./sample-graphs.ts";

const thread = { configurable: { thread_id: "t" } };
const sync = { ...thread, durability: "sync" } as const;
const fenced = { code: "FencedOut" };

/** Creates two replicas on one store. `slow` waits at the `claim` gate after reading. */
function setUp() {
  const [store, claim] = [new Store(), new Gate()];
  return { store, claim, quick: new AgentmaticSaver(store), slow: new AgentmaticSaver(withDelayedClaim(store, claim)) };
}

function buildSubgraph(gate?: Gate, interruptBefore: ("a" | "b")[] = []) {
  return new StateGraph(State)
    .addNode("a", async () => {
      await gate?.pass();
      return { log: ["a"] };
    })
    .addNode("b", () => ({ log: ["b"] }))
    .addEdge(START, "a")
    .addEdge("a", "b")
    .compile({ interruptBefore });
}

/** The two nodes run in parallel. */
function twoNodeGraph(checkpointer: AgentmaticSaver, one: () => unknown, other: unknown): Graph {
  return new StateGraph(State)
    .addNode("one", one as never)
    .addNode("other", other as never)
    .addEdge(START, "one")
    .addEdge(START, "other")
    .compile({ checkpointer });
}

const nothing = () => ({});

it("a late subgraph write of a failed invocation is not a conflict", async () => {
  const { store, claim, quick, slow } = setUp();
  const node = new Gate();
  const fail = () => node.reached.then(() => Promise.reject(new Error("no")));
  await expect(twoNodeGraph(quick, fail, buildSubgraph(node)).invoke({}, sync)).rejects.toThrow("no");
  const again = twoNodeGraph(slow, nothing, buildSubgraph()).invoke(null, sync);
  await claim.reached;
  const { seq } = (await store.head("lg/t"))!;
  node.open();
  await until(async () => (await store.head("lg/t"))!.seq > seq, { what: "a late commit" });
  claim.open();
  expect((await again).log).toEqual(["a", "b"]);
});

it.each([
  ["writer", { writer: () => undefined }],
  ["control", { control: new RunControl() }],
])("a subgraph writes under its own invocation's claim even if invocations share a %s", async (_, shared) => {
  const { store, quick: checkpointer } = setUp();
  const node = new Gate();
  const config = { ...sync, ...shared };
  const older = twoNodeGraph(checkpointer, nothing, buildSubgraph(node, ["b"])).invoke({}, config);
  await node.reached;
  await twoNodeGraph(checkpointer, nothing, buildSubgraph(undefined, ["b"])).invoke(null, config);
  const before = await store.head("lg/t");
  node.open();
  await expect(older).rejects.toMatchObject(fenced);
  expect(await store.head("lg/t")).toEqual(before);
});

it("a subgraph with its own RunControl still uses the parent's claim", async () => {
  const { store, quick } = setUp();
  const call = (state: object, config: object) =>
    buildSubgraph().invoke(state, { ...config, control: new RunControl() });
  expect((await twoNodeGraph(quick, nothing, call).invoke({}, sync)).log).toEqual(["a", "b"]);
  expect(await store.listRuns({ limit: 10 })).toHaveLength(1);
});

it("an interrupt is a conflict even if it is the only write", async () => {
  const { claim, quick, slow } = setUp();
  const node = new Gate();
  const ask = () => node.pass().then(() => interrupt("what?"));
  const graph = (checkpointer: AgentmaticSaver, one: () => unknown) =>
    new StateGraph(State)
      .addNode("one", one as never)
      .addEdge(START, "one")
      .compile({ checkpointer });
  const asking = graph(quick, ask).invoke({}, sync);
  await node.reached;
  const late = graph(slow, nothing).invoke(null, sync);
  await claim.reached;
  node.open();
  await asking;
  claim.open();
  await expect(late).rejects.toMatchObject(fenced);
});

it.each([
  ["a result", nothing],
  ["an interrupt", () => interrupt("what?")],
])("%s from an error handler is a conflict", async (_what, then) => {
  const { claim, quick, slow } = setUp();
  const handler = new Gate();
  const graph = (checkpointer: AgentmaticSaver, errorHandler: () => unknown) =>
    new StateGraph(State)
      .addNode("one", () => Promise.reject(new Error("no")), { errorHandler: errorHandler as never })
      .addEdge(START, "one")
      .compile({ checkpointer });
  const handling = graph(quick, () => handler.pass().then(then)).invoke({}, sync);
  await handler.reached;
  const late = graph(slow, nothing).invoke({ log: ["late"] }, sync);
  await claim.reached;
  handler.open();
  await handling;
  claim.open();
  await expect(late).rejects.toMatchObject(fenced);
});

it("a subgraph step between two breakpoints is a conflict", async () => {
  const { claim, quick, slow } = setUp();
  const graph = (checkpointer: AgentmaticSaver) =>
    twoNodeGraph(checkpointer, nothing, buildSubgraph(undefined, ["a", "b"]));
  await graph(quick).invoke({}, sync);
  const late = graph(slow).invoke(null, sync);
  await claim.reached;
  await graph(quick).invoke(null, sync);
  claim.open();
  await expect(late).rejects.toMatchObject(fenced);
});

it("a node's result is a conflict while a parallel subgraph is still running", async () => {
  const { store, claim, quick, slow } = setUp();
  const [one, other] = [new Gate(), new Gate()];
  const first = twoNodeGraph(quick, () => one.pass().then(() => ({ log: ["one"] })), buildSubgraph(other)).invoke(
    {},
    sync,
  );
  await other.reached;
  const late = twoNodeGraph(slow, nothing, buildSubgraph()).invoke(null, sync);
  await claim.reached;
  one.open();
  await until(async () => (await store.get("lg/t", ""))!.writes.length > 0, { what: "the result" });
  claim.open();
  await expect(late).rejects.toMatchObject(fenced);
  other.open();
  expect((await first).log).toEqual(["one", "a", "b"]);
});

it("rejects a copy of the latest checkpoint if the thread has advanced", async () => {
  const { claim, quick, slow } = setUp();
  await chainGraph(quick).invoke({}, thread);
  const copy = chainGraph(slow).updateState(thread, null, "__copy__");
  await claim.reached;
  await chainGraph(quick).invoke({}, thread);
  claim.open();
  await expect(copy).rejects.toMatchObject(fenced);
  await chainGraph(slow).updateState(thread, null, "__copy__");
  expect((await chainGraph(quick).getState(thread)).values.log).toHaveLength(6);
});

it("accepts an update of an unstarted subgraph after another replica updated the thread", async () => {
  const store = new Store();
  const [one, two] = [
    twoInterruptsGraph(new AgentmaticSaver(store), "subgraph"),
    twoInterruptsGraph(new AgentmaticSaver(store), "subgraph"),
  ];
  await one.invoke({}, { ...thread, interruptBefore: ["ask"] });
  for (const graph of [one, two]) await graph.updateState(thread, { log: ["edit"] }, START);
  const inside = (await one.getState(thread)).tasks[0]!.state as typeof thread;
  await one.updateState(inside, { log: ["inside"] });
  expect((await two.getState(inside)).values.log).toEqual(["inside"]);
});

it("a hosted run reads again after a conflict on its first write", async () => {
  const { store, claim, quick } = setUp();
  const checkpointer = overrideMethods<Saver>(store, {
    async admit(admission) {
      if (admission.spec.threadId === "lg/t") await claim.pass();
      return await store.admit(admission);
    },
  });
  const run = fromLangGraph(chainGraph(quick), { checkpointer }).invoke({ log: ["run"] }, thread);
  await claim.reached;
  await chainGraph(quick, "x").invoke({}, thread);
  claim.open();
  expect(await run).toMatchObject({ log: ["xa", "xb", "xc", "run", "a", "b", "c"] });
});

it("a hosted run fails on a later conflict, because a retry would apply its input twice", async () => {
  const { store, quick } = setUp();
  const node = new Gate();
  const run = fromLangGraph(chainGraph(quick, "", node), { checkpointer: store }).invoke({ log: ["run"] }, thread);
  await node.reached;
  await chainGraph(quick, "x").invoke({}, thread);
  node.open();
  await expect(run).rejects.toMatchObject({ cause: fenced });
});

it("ThreadBusy names the active run even behind more than a page of queued runs", async () => {
  const store = new Store();
  await admitRun(store, { threadId: toCompanionId("t"), runId: "z" });
  await queueManyRuns(store, toCompanionId("t"));
  let lookups = 0;
  // A busy loop would keep the test's timeout from firing.
  const getRun = (runId: string) =>
    ++lookups > 100 ? Promise.reject(new Error("The lookup does not terminate")) : store.getRun(runId);
  const run = chainGraph(new AgentmaticSaver(overrideMethods<Saver>(store, { getRun }))).invoke({}, sync);
  await expect(run).rejects.toMatchObject({ code: "ThreadBusy", message: mentioning("z") });
});

// Compares the breakpoints and resumes of a hosted graph with plain LangGraph.js.
import { Command, entrypoint, interrupt, MemorySaver, START, StateGraph } from "@langchain/langgraph";
import { expect, it } from "vitest";
import { AgentmaticSaver, fromLangGraph } from "../../../../adapters/langgraph/mod.ts";
import { MemorySaver as Store } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { chainGraph, featureGraph, interruptGraph, State } from "../sample-graphs.ts";

const thread = { configurable: { thread_id: "t" } };
const yes = () => new Command({ resume: "yes" }) as never;

it("omits an entrypoint's previous result from its next interrupt", async () => {
  const entry = (options = {}) => entrypoint({ name: "entry", ...options }, (n: number) => [n, interrupt("sure?")]);
  for (const graph of [
    entry({ checkpointer: new MemorySaver() }),
    fromLangGraph(entry(), { checkpointer: new Store() }),
  ]) {
    await graph.invoke(1, thread);
    expect(await graph.invoke(yes(), thread)).toEqual([1, "yes"]);
    expect(await graph.invoke(2, thread)).toEqual({ __interrupt__: [expect.objectContaining({ value: "sure?" })] });
  }
});

it.each([
  [{ interruptBefore: ["b"] }, ["a"]],
  [{ interruptAfter: ["b"] }, ["a", "b"]],
  [{ interruptAfter: ["c"] }, ["a", "b", "c"]],
  [{ interruptAfter: "*" }, ["a"]],
])("pauses at the per-call breakpoints %o", async (breakpoints, log) => {
  for (const graph of [
    chainGraph(new MemorySaver()),
    fromLangGraph(chainGraph(new MemorySaver()), { checkpointer: new Store() }),
  ]) {
    expect(await graph.invoke({ log: [] }, { ...thread, ...breakpoints } as never)).toMatchObject({
      log,
      __interrupt__: [],
    });
    expect(await graph.invoke(null, thread)).toEqual({ log: ["a", "b", "c"], last: "" });
  }
});

it("ends a run that has paused after its last node when new input arrives", async () => {
  const checkpointer = new Store();
  const graph = fromLangGraph(chainGraph(new MemorySaver()), { checkpointer });
  await graph.invoke({ log: [] }, { ...thread, interruptAfter: ["c"] } as never);
  await graph.invoke({ log: [] }, thread);
  const runs = await checkpointer.listRuns({ threadId: "t", limit: 10 });
  expect(runs.toSorted((a, b) => a.ticket - b.ticket).map(({ state }) => state.status)).toEqual([
    "cancelled",
    "succeeded",
  ]);
});

it("resumes from a subgraph's breakpoint with a Command's update", async () => {
  for (const isHosted of [false, true]) {
    let drafts = 0;
    const inner = new StateGraph(State)
      .addNode("draft", () => ({ log: [`draft ${++drafts}`] }))
      .addNode("pay", () => ({ log: ["paid"] }))
      .addEdge(START, "draft")
      .addEdge("draft", "pay")
      .compile({ interruptBefore: ["pay"] });
    const outer = new StateGraph(State).addNode("inner", inner).addEdge(START, "inner");
    const plain = outer.compile({ checkpointer: new MemorySaver() });
    const graph = isHosted ? fromLangGraph(plain, { checkpointer: new Store() }) : plain;
    await graph.invoke({ log: [] }, thread);
    const command = new Command({ resume: "yes", update: { log: ["resumed"] } }) as never;
    expect(await graph.invoke(command, thread)).toEqual({ log: ["resumed", "draft 1", "paid"] });
  }
});

it("passes only one breakpoint if a resume is repeated with the same run ID", async () => {
  const graph = fromLangGraph(chainGraph(new MemorySaver()), { checkpointer: new Store() });
  const config = { ...thread, interruptBefore: ["b", "c"] };
  await graph.invoke({ log: [] }, config);
  for (const _ of ["first", "again"]) {
    expect(await graph.invoke(yes(), { ...config, runId: "r" })).toEqual({ log: ["a", "b"], __interrupt__: [] });
  }
});

it("resumes an interrupt raised before the graph was hosted", async () => {
  const store = new Store();
  await using direct = new AgentmaticSaver(store);
  await featureGraph(direct).invoke({ log: [] }, thread);
  const graph = fromLangGraph(featureGraph(new MemorySaver()), { checkpointer: store });
  expect(await graph.invoke(yes(), thread)).toMatchObject({
    log: expect.arrayContaining(["resumed yes"]),
    last: "end",
  });
});

it.each(["graph", "subgraph"])(
  "does not reuse a resume value from before hosting for a later interrupt of a %s",
  async (where) => {
    const singleNodeGraph = (node: unknown) =>
      new StateGraph(State).addNode("ask", node as never).addEdge(START, "ask");
    const asks = () => ({ log: ["draft?", "send?", "pay?"].map((prompt) => `${prompt} ${interrupt(prompt)}`) });
    const builder = singleNodeGraph(where === "graph" ? asks : singleNodeGraph(asks).compile());
    const store = new Store();
    await using checkpointer = new AgentmaticSaver(store);
    const direct = builder.compile({ checkpointer });
    await direct.invoke({ log: [] }, thread);
    await direct.invoke(yes(), thread);
    const graph = fromLangGraph(builder.compile(), { checkpointer: store });
    const no = () => new Command({ resume: "no" });
    expect(await graph.invoke(no(), thread)).toMatchObject({ __interrupt__: [{ value: "pay?" }] });
    expect(await graph.invoke(no(), thread)).toEqual({ log: ["draft? yes", "send? no", "pay? no"] });
  },
);

it("resumes interrupts one at a time after the thread's runs have expired", async () => {
  const store = new Store();
  const graph = fromLangGraph(interruptGraph(), { checkpointer: store });
  await graph.invoke({ log: [] }, thread);
  await store.deleteThread("t");
  const [first, second] = (await graph.getState(thread)).tasks.map(({ interrupts }) => interrupts[0]!.id!);
  const answer = (id: string) => graph.invoke(new Command({ resume: { [id]: "yes" } }), thread);
  expect(await answer(second!)).toMatchObject({ __interrupt__: [{ value: "one?" }] });
  expect(await answer(first!)).toEqual({ log: ['one "yes"', 'two "yes"', "end undefined"] });
});

it.each(["graph", "subgraph"])("continues the answered one of a %s's parallel interrupts, once", async (where) => {
  const sent: string[] = [];
  const ask = (name: string) => () => {
    sent.push(`${name} ${interrupt(name)}`);
    return { log: [name] };
  };
  const both = new StateGraph(State)
    .addNode("a", ask("a"))
    .addNode("b", ask("b"))
    .addEdge(START, "a")
    .addEdge(START, "b");
  const builder =
    where === "graph" ? both : new StateGraph(State).addNode("inner", both.compile()).addEdge(START, "inner");
  const graph = fromLangGraph(builder, { checkpointer: new Store() });
  const answer = (paused: unknown, name: string) => {
    const { id } = (paused as { __interrupt__: { id: string; value: string }[] }).__interrupt__.find(
      ({ value }) => value === name,
    )!;
    return graph.invoke(new Command({ resume: { [id]: "yes" } }), thread);
  };
  const halfway = await answer(await graph.invoke({ log: [] }, thread), "b");
  expect([sent, halfway]).toMatchObject([["b yes"], { __interrupt__: [{ value: "a" }] }]);
  expect(await answer(halfway, "a")).toEqual({ log: ["a", "b"] });
  expect(sent).toEqual(["b yes", "a yes"]);
});

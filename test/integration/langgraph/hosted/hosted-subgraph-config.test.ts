// Continues a hosted graph from a subgraph's own config, which carries a `checkpoint_map`.
import { Command, interrupt, START, StateGraph, type StateSnapshot } from "@langchain/langgraph";
import { expect, it } from "vitest";
import { fromLangGraph } from "../../../../adapters/langgraph/mod.ts";
import { type ResumeValues, toResumeValues } from "../../../../src/engine/records/requests/resume-values.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { buildRunSpec } from "../../../../src/run/request/build-run-spec.ts";
import { isTerminal } from "../../../../src/run/run-record.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { executeAttempt } from "../execute-attempt.ts";
import { failingSaver } from "../failing-saver.ts";
import { State } from "../sample-graphs.ts";

const thread = { threadId: "t" };
const answer = (resume: unknown) => new Command({ resume });

/** Runs a subgraph of four nodes to its first interrupt. `ran` lists the nodes that have returned. */
async function pause() {
  const ran: string[] = [];
  const record = (entry: string) => {
    ran.push(entry);
    return { log: [entry] };
  };
  const inner = new StateGraph(State)
    .addNode("ask", () => record(interrupt("pay?")))
    .addNode("pay", () => record("pay"))
    .addNode("mail", () => record("mail"))
    .addNode("close", () => record(interrupt("close?")))
    .addEdge(START, "ask")
    .addEdge("ask", "pay")
    .addEdge("pay", "mail")
    .addEdge("mail", "close")
    .compile();
  const store = new MemorySaver();
  const outer = new StateGraph(State).addNode("inner", inner).addEdge(START, "inner");
  const graph = fromLangGraph(outer, { checkpointer: store });
  await graph.invoke({ log: [] }, thread);
  const readSubgraph = async () => (await graph.getState(thread, { subgraphs: true })).tasks[0]!.state as StateSnapshot;

  /** The first attempt dies before it can store the result of "mail". */
  const continueWithCrash = async ({ config }: StateSnapshot, answers: ResumeValues) => {
    const { plan } = graph;
    const { configurable } = config;
    const settings = encodeValue({ context: { __langgraph__: { configurable } } });
    const fields = { ...thread, settings, fromCheckpointId: configurable!.checkpoint_map[""] };
    const spec = buildRunSpec({ ...fields, graph: plan, kind: "resume", input: encodeValue(answers) }, systemPorts);
    const admitted = await store.admit({ spec, coordinator: null, whenBusy: "reject" });
    ran.length = 0;
    const saver = failingSaver(store, "killed", () => ran.includes("mail"));
    const crashed = await executeAttempt(store, admitted.record, { plan, saver });
    expect(isTerminal(crashed.state.status)).toBe(false);
    await executeAttempt(store, crashed, { plan });
  };
  return { graph, ran, readSubgraph, continueWithCrash };
}

it.each(["the latest", "an earlier"])("resumes under %s root checkpoint without repeating a task", async (root) => {
  const { graph, ran, readSubgraph, continueWithCrash } = await pause();
  const paused = await readSubgraph();
  if (root === "an earlier") await graph.invoke({ log: ["other branch"] }, thread);
  await continueWithCrash(paused, toResumeValues("yes"));
  expect(ran).toEqual(["yes", "pay", "mail", "mail"]);
  const { config } = await readSubgraph();
  expect(await graph.invoke(answer("done"), config as object)).toEqual({ log: ["yes", "pay", "mail", "done"] });
});

it("rewinds a subgraph only once if the worker dies during the replay", async () => {
  const { graph, ran, readSubgraph, continueWithCrash } = await pause();
  const { checkpoint_ns } = (await readSubgraph()).config.configurable!;
  await graph.invoke(answer("yes"), thread);
  const history: StateSnapshot[] = [];
  for await (const state of graph.getStateHistory({ configurable: { thread_id: "t", checkpoint_ns } }))
    history.push(state);
  await continueWithCrash(history.find(({ next }) => next.includes("pay"))!, { kind: "none" });
  expect(ran).toEqual(["pay", "mail", "mail"]);
  expect(await graph.invoke(answer("done"), thread)).toEqual({ log: ["yes", "pay", "mail", "done"] });
});

it.each([
  ["paused", ["old"]],
  ["finished", ["old", "done"]],
])("resumes an earlier interrupt of a %s subgraph only after a replay", async (_state, answers) => {
  const { graph, readSubgraph } = await pause();
  const config: object = (await readSubgraph()).config;
  for (const value of answers) await graph.invoke(answer(value), thread);
  const before = await graph.getState(thread);
  await expect(graph.invoke(answer("new"), config)).rejects.toMatchObject({
    code: "Unsupported",
    details: { field: "configurable.checkpoint_map" },
  });
  expect(await graph.getState(thread)).toEqual(before);
  expect(await graph.invoke(null, config)).toMatchObject({ __interrupt__: [{ value: "pay?" }] });
  await graph.invoke(answer("new"), thread);
  expect(await graph.invoke(answer("done"), thread)).toEqual({ log: ["new", "pay", "mail", "done"] });
});

it("accepts a null map, which useStream sends, and rejects invalid ones", async () => {
  const { graph } = await pause();
  const { configurable } = (await graph.getState(thread)).config;
  const resume = (checkpoint_map: unknown) =>
    graph.invoke(answer("yes"), { configurable: { ...configurable, checkpoint_map } } as object);
  await expect(resume({ inner: 1 })).rejects.toMatchObject({ code: "InvalidArgument" });
  await expect(resume({ inner: "missing" })).rejects.toMatchObject({ code: "NotFound" });
  expect(await resume(null)).toMatchObject({ __interrupt__: [{ value: "close?" }] });
});

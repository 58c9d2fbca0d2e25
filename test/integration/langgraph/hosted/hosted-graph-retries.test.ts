// A hosted run must give the same result if it fails at any store call or is drained at any superstep.

import { Command, END, interrupt, RunControl, START, StateGraph } from "@langchain/langgraph";
import { describe, expect, it } from "vitest";
import { AgentmaticSaver, fromLangGraph } from "../../../../adapters/langgraph/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { buildRunSpec } from "../../../../src/run/request/build-run-spec.ts";
import { isTerminal, type RunRecord } from "../../../../src/run/run-record.ts";
import { decodeValue, encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { decodeBody } from "../../../../src/storage/checkpoint/format/checkpoint-body.ts";
import { decodeChannelValues } from "../../../../src/storage/checkpoint/format/decode-channel-values.ts";
import type { OpenInterrupt } from "../../../../src/storage/checkpoint/format/decode-stored-interrupts.ts";
import { MemorySaver as Store } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { loadRunResult } from "../../../../src/storage/checkpoint/read/load-run-result.ts";
import { sampled } from "../../../support/seed.ts";
import { executeAttempt } from "../execute-attempt.ts";
import { type Fault, failingSaver } from "../failing-saver.ts";
import { type Graph, State } from "../sample-graphs.ts";

type Breakpoints = { interruptBefore?: string[] | "*"; interruptAfter?: string[] | "*" };
type Node = Graph | ((state: typeof State.State) => unknown);

function linearGraph(nodes: Record<string, Node>, breakpoints: Breakpoints = {}, subgraphs: Graph[] = []): Graph {
  const builder = new StateGraph(State);
  let before: string = START;
  for (const [name, node] of Object.entries(nodes)) {
    builder.addNode(name, node as never, subgraphs.length > 0 ? { subgraphs } : {});
    builder.addEdge(before as never, name as never);
    before = name;
  }
  return builder.compile(breakpoints as never);
}

const logNode = (word: string) => () => ({ log: [word] });
const interruptNode = (question: string) => () => ({ log: [`${question} ${interrupt(question)}`] });
const interruptThreeTimes = () => ({
  log: ["look?", "delete?", "sure?"].map((prompt) => `${prompt} ${interrupt(prompt)}`),
});
const invokeNode = (graph: Graph) => () => graph.invoke({ log: [] });
const paymentGraph = (breakpoints: Breakpoints) =>
  linearGraph({ draft: logNode("draft"), pay: logNode("paid"), mail: logNode("mail") }, breakpoints);
const before = { interruptBefore: ["pay", "mail"] };
const after = { interruptAfter: ["draft", "mail"] };
const declaredSubgraph = paymentGraph(after);
const interruptingSubgraph = linearGraph({ first: logNode("first"), ask: interruptThreeTimes, end: logNode("end") });
/** Builds a subgraph whose calls all share one checkpoint namespace. */
const statefulSubgraph = (nodes: Record<string, Node>, breakpoints: Breakpoints = {}) =>
  linearGraph(nodes, { ...breakpoints, checkpointer: true } as Breakpoints);
const runTwice = (inner: Graph): Graph =>
  new StateGraph(State)
    .addNode("inner", inner as never)
    .addNode("again", logNode("again"))
    .addEdge(START, "inner")
    .addConditionalEdges("inner", ({ log }) => (log.includes("again") ? END : "again"))
    .addEdge("again", "inner")
    .compile();

const answeredSingly = new StateGraph(State)
  .addNode("one", interruptNode("one?"))
  .addNode("more", interruptThreeTimes)
  .addEdge(START, "one")
  .addEdge(START, "more")
  .compile();

/** Each graph, with the number of runs that it needs to finish. */
const graphs: Record<string, readonly [Graph, number]> = {
  "breakpoints before nodes": [paymentGraph(before), 3],
  "breakpoints after nodes": [paymentGraph(after), 3],
  "breakpoints after all nodes": [paymentGraph({ interruptAfter: "*" }), 4],
  "breakpoints before nodes of a subgraph": [linearGraph({ inner: paymentGraph(before), end: logNode("end") }), 3],
  "breakpoints after nodes of a subgraph": [
    linearGraph({ outer: linearGraph({ inner: paymentGraph(after) }), end: logNode("end") }),
    3,
  ],
  "breakpoints before nodes of a graph that a node calls": [
    linearGraph({ outer: invokeNode(paymentGraph(before)) }),
    3,
  ],
  "breakpoints after nodes of a graph that a node calls and declares": [
    linearGraph({ outer: invokeNode(declaredSubgraph) }, {}, [declaredSubgraph]),
    3,
  ],
  "several interrupts in one node": [linearGraph({ ask: interruptThreeTimes, end: logNode("end") }), 4],
  "several interrupts in one node of a subgraph": [linearGraph({ inner: interruptingSubgraph }), 4],
  "interrupts before, inside and after a subgraph call": [
    linearGraph({
      outer: async () => {
        const first = interrupt("begin?");
        const { log } = await linearGraph({ a: logNode("a"), b: interruptNode("inside?") }).invoke({ log: [] });
        return { log: [`${first}`, ...(log as string[]), `${interrupt("end?")}`] };
      },
    }),
    4,
  ],
  "an interrupt, then a breakpoint, in a subgraph": [
    linearGraph({
      inner: linearGraph({ ask: interruptNode("pay?"), pay: logNode("paid") }, { interruptBefore: ["pay"] }),
    }),
    3,
  ],
  "repeated calls of a stateful subgraph": [
    runTwice(statefulSubgraph({ a: logNode("a") }, { interruptAfter: ["a"] })),
    3,
  ],
  "parallel interrupts": [
    new StateGraph(State)
      .addNode("one", interruptNode("one?"))
      .addNode("more", interruptThreeTimes)
      .addEdge(START, "one")
      .addEdge(START, "more")
      .compile(),
    4,
  ],
  "parallel interrupts that are answered one at a time": [answeredSingly, 5],
};

const maxRuns = 6;

/** Runs the graph to its end with a fault at the given point. Returns each run's result and the history. */
async function runScenario(
  graph: Graph,
  fault?: Fault,
  faultPoint = 0,
): Promise<{ results: unknown[]; faultPointCount: number }> {
  const store = new Store();
  const { plan } = fromLangGraph(graph);
  const results: unknown[] = [];
  let faultPointCount = 0;
  const attempt = (record: RunRecord) => {
    let isHit = false;
    const hits = () => {
      const isNow = ++faultPointCount === faultPoint;
      isHit ||= isNow;
      return fault === "failed" ? isNow : isHit;
    };
    const saver = fault === "drained" ? store : failingSaver(store, fault, hits);
    return executeAttempt(store, record, { plan, saver, draining: () => fault === "drained" && hits() });
  };
  for (let input: unknown = { log: ["in"] }; results.length < maxRuns; ) {
    const kind = results.length === 0 ? "input" : "resume";
    const spec = buildRunSpec({ threadId: "t", graph: plan, kind, input: encodeValue(input) }, systemPorts);
    let { record } = await store.admit({ spec, coordinator: null, whenBusy: "reject" });
    while (!isTerminal(record.state.status)) record = await attempt(record);
    const end = await loadRunResult(store, spec.runId, "t", record.state);
    expect(end.error).toBeUndefined();
    const interrupts = (end.interrupts ? decodeValue(end.interrupts) : []) as OpenInterrupt[];
    results.push([end.status, decodeValue(end.values!), interrupts.map(({ value }) => value)]);
    if (end.status === "succeeded") break;
    const answered = graph === answeredSingly ? interrupts.slice(0, 1) : interrupts;
    const values = Object.fromEntries(answered.map(({ id, value }) => [id, `to ${value}`]));
    const update = { log: [`resumed ${results.length}`] };
    input = interrupts.length > 0 ? { answers: { kind: "byId", values }, update } : { kind: "none" };
  }
  const last = await new AgentmaticSaver(store).getTuple({ configurable: { thread_id: "t" } });
  const published = await store.list({ threadId: "t", limit: 100 });
  const history = published.map(({ checkpoint }) => [
    decodeChannelValues(checkpoint).log,
    decodeBody(checkpoint).updates,
  ]);
  return { results: [...results, [Object.keys(last!.checkpoint.channel_versions).sort(), history]], faultPointCount };
}

async function expectSameResultAtEveryFault(graph: Graph, count: number, fault: Fault, samples = 4): Promise<void> {
  const { results, faultPointCount } = await runScenario(graph, fault);
  expect(results).toHaveLength(count + 1);
  const faultPoints = Array.from({ length: faultPointCount }, (_, index) => index + 1);
  for (const faultPoint of sampled(faultPoints, Math.min(samples, faultPointCount), count))
    expect((await runScenario(graph, fault, faultPoint)).results, `fault at point ${faultPoint}`).toEqual(results);
}

describe.each(Object.entries(graphs))("%s", (name, [graph, count]) => {
  it.each(sampled<Fault>(["failed", "killed", "drained"], 1, Object.keys(graphs).indexOf(name)))(
    "give the same results wherever an attempt is %s",
    (fault) => expectSameResultAtEveryFault(graph, count, fault),
    60_000,
  );
});

it("passes a nested stateful subgraph its next input, wherever an attempt is drained", async () => {
  await expectSameResultAtEveryFault(
    linearGraph({ outer: runTwice(statefulSubgraph({ ask: interruptNode("pay?") })) }),
    3,
    "drained",
  );
});

it("reports the interrupts of parallel subgraphs together, wherever an attempt is drained", async () => {
  const graph = new StateGraph(State)
    .addNode("one", linearGraph({ ask: interruptNode("one?") }) as never)
    .addNode("other", linearGraph({ first: logNode("first"), ask: interruptNode("other?") }) as never)
    .addEdge(START, "one")
    .addEdge(START, "other")
    .compile();
  await expectSameResultAtEveryFault(graph, 2, "drained");
});

it.runIf(RunControl)("keeps a resume value if the attempt is drained before using it", async () => {
  const compiled = linearGraph({ ask: interruptNode("pay?") });
  const stream = compiled.stream.bind(compiled);
  let attempts = 0;
  compiled.stream = ((input, options) => {
    if (++attempts === 2) options?.control?.requestDrain();
    return stream(input, options);
  }) as typeof stream;
  const graph = fromLangGraph(compiled, { checkpointer: new Store() });
  await graph.invoke({ log: [] }, { threadId: "t" });
  const answer = new Command({ resume: "yes", update: { log: ["resumed"] } });
  expect(await graph.invoke(answer, { threadId: "t" })).toEqual({ log: ["resumed", "pay? yes"] });
  expect(attempts).toBe(3);
});

it("keeps a resumed node's update in the history, wherever an attempt is killed", () =>
  expectSameResultAtEveryFault(...graphs["several interrupts in one node"]!, "killed", Number.POSITIVE_INFINITY));

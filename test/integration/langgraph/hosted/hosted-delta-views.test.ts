/** The service, which has no reducers, shows the same values as LangGraph in subgraphs and copies. */
import { Annotation, DeltaChannel, interrupt, START, StateGraph } from "@langchain/langgraph";
import { expect, it } from "vitest";
import { AgentmaticSaver } from "../../../../adapters/langgraph/mod.ts";
import { serveHosted } from "../serve-hosted.ts";

const append = (before: string[], writes: string[][]) => [...before, ...writes.flat()];

function buildGraph(snapshotFrequency: number) {
  const State = Annotation.Root({
    log: () => new DeltaChannel(append, { snapshotFrequency }),
    unused: () => new DeltaChannel(append),
    count: Annotation<number>({ reducer: (_, value) => value, default: () => 7 }),
  });
  const inner = new StateGraph(State)
    .addNode("a", () => ({ log: ["a"] }))
    .addNode("b", () => ({ log: ["b"] }))
    .addNode("ask", () => ({ log: [interrupt("ok?")] }))
    .addEdge(START, "a")
    .addEdge(START, "b")
    .addEdge(["a", "b"], "ask");
  return new StateGraph(State).addNode("inner", inner.compile()).addEdge(START, "inner");
}

it.each([2, 100])("with a snapshot after every %i updates", async (snapshotFrequency) => {
  const builder = buildGraph(snapshotFrequency);
  const { runs, local, run, saver } = await serveHosted(builder);
  await run({ log: ["in"] });
  const ns = (await runs.getState({ threadId: "t" })).tasks![0]!.ns!;
  expect((await runs.getState({ threadId: "t", ns })).values).toEqual({ log: ["in", "a", "b"], unused: [], count: 7 });
  await local.updateState({
    threadId: "t",
    values: { log: ["edit"] },
    asNode: "a",
    settings: { context: { __langgraph__: { checkpointNs: ns } } },
  });
  await runs.wait((await runs.resume({ threadId: "t", answer: "yes" })).runId);
  await runs.fork({ threadId: "t", newThreadId: "copy" });
  const { checkpointId } = (await runs.getHistory({ threadId: "t" }))[1]!;
  await runs.fork({ threadId: "t", newThreadId: "earlier", checkpointId });

  await using checkpointer = new AgentmaticSaver(saver);
  const graph = builder.compile({ checkpointer });
  for (const threadId of ["t", "copy", "earlier"]) {
    for (const checkpoint_ns of ["", ns]) {
      const expected = [];
      for await (const { values } of graph.getStateHistory({ configurable: { thread_id: threadId, checkpoint_ns } }))
        expected.push(values);
      const history = await runs.getHistory({ threadId, ns: checkpoint_ns });
      expect(
        history.map(({ values }) => values),
        `${threadId} ${checkpoint_ns}`,
      ).toEqual(expected);
    }
  }
  const tasksOf = async (threadId: string) => (await runs.getHistory({ threadId })).map(({ tasks }) => tasks);
  expect(await tasksOf("copy")).toEqual(await tasksOf("t"));
  expect((await run({ log: ["more"] }, { threadId: "copy" })).interrupts).toMatchObject([{ value: "ok?" }]);
});

const byTime = (dates: Date[]) => dates.toSorted((a, b) => a.getTime() - b.getTime());
const day = new Date(0);

it.each([
  { what: "value", write: day.toJSON(), shown: { days: [day.toJSON(), day.toJSON()] } },
  { what: "writes", write: day, shown: {} },
])("runs a subgraph whose reducer rejects its $what once serialized", async ({ what, write, shown }) => {
  const toDate = (each: Date | string) => (what === "value" ? new Date(each) : (each as Date));
  const State = Annotation.Root({
    days: () =>
      new DeltaChannel((before: Date[], writes: (Date | string)[]) => byTime([...before, ...writes.map(toDate)])),
    count: Annotation<number>,
  });
  let ns = "";
  const inner = new StateGraph(State)
    .addNode("a", () => ({ days: write }))
    .addNode("b", () => ({ days: write }))
    .addNode("c", ({ days }, { configurable }) => {
      ns = String(configurable!.checkpoint_ns).split("|")[0]!;
      return { count: days.length };
    })
    .addEdge(START, "a")
    .addEdge("a", "b")
    .addEdge("b", "c");
  const outer = new StateGraph(Annotation.Root({ count: Annotation<number> }));
  const { runs, run } = await serveHosted(outer.addNode("inner", inner.compile()).addEdge(START, "inner"));

  expect(await run({ count: 0 })).toMatchObject({ run: { status: "succeeded" } });

  const history = await runs.getHistory({ threadId: "t", ns, limit: 2 });
  expect(history.map(({ values }) => values)).toEqual([2, 0].map((count) => ({ ...shown, count })));
});

/** The service, which has no reducers, shows the same values as LangGraph in subgraphs and copies. */
import { Annotation, DeltaChannel, interrupt, START, StateGraph } from "@langchain/langgraph";
import { expect, it } from "vitest";
import { AgentmaticSaver } from "../../../adapters/langgraph/mod.ts";
import { serveHosted } from "./serve-hosted.ts";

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

// Resumes from the current, an earlier or an edited checkpoint, and kills the worker at each write.
import { Annotation, Command, DeltaChannel, interrupt, START, StateGraph } from "@langchain/langgraph";
import { expect, it } from "vitest";
import { AgentmaticSaver, fromLangGraph } from "../../../../adapters/langgraph/mod.ts";
import { toResumeValues } from "../../../../src/engine/records/requests/resume-values.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { buildRunSpec } from "../../../../src/run/request/build-run-spec.ts";
import { isTerminal, type RunRecord } from "../../../../src/run/run-record.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { encodeMessage, resumeTopic } from "../../../../src/storage/waits/messages/stored-messages.ts";
import { readCurrentRun } from "../../../../src/storage/waits/thread-runs/read-current-run.ts";
import { wakeRun } from "../../../../src/storage/waits/wake-run.ts";
import { executeAttempt } from "../execute-attempt.ts";
import { failingSaver } from "../failing-saver.ts";

const thread = { threadId: "t" };
const State = Annotation.Root({
  log: () => new DeltaChannel((before: string[], writes: string[][]) => [...before, ...writes.flat()]),
});
const answer = (resume: unknown) => new Command({ resume });
const single = (node: unknown) => new StateGraph(State).addNode("ask", node as () => object).addEdge(START, "ask");
const askTwice = () => ({ log: [interrupt("first?"), interrupt("second?")] });

/** Wakes the thread's paused run, after sending it a resume if there is an `input`. */
async function wake(store: MemorySaver, input?: Uint8Array): Promise<RunRecord> {
  const { runId } = (await readCurrentRun(store, thread.threadId))!.spec;
  const atMs = Date.now();
  if (input) {
    const checkpointId = (await store.head(thread.threadId))!.checkpointId!;
    const data = encodeMessage({
      type: "resume",
      kind: "resume",
      id: "answer",
      runId,
      input,
      sentAtMs: atMs,
      checkpointId,
    });
    await store.waits.send({ ...thread, runId, key: "answer", topic: resumeTopic, data, atMs });
  }
  return (await wakeRun(store, (await store.getRun(runId))!, { coordinator: null, atMs }))!;
}

/** Runs a graph to its first interrupt. */
async function pause(builder: unknown) {
  const store = new MemorySaver();
  const graph = fromLangGraph(builder, { checkpointer: store });
  await graph.invoke({ log: [] }, thread);
  const { config } = await graph.getState(thread);
  /** Answers "new". The first attempt dies at the write for which `isKilled` returns true. */
  const resume = async (isKilled: () => boolean, isFork: boolean) => {
    const { plan } = graph;
    const from = isFork ? { fromCheckpointId: config.configurable!.checkpoint_id } : {};
    const input = encodeValue(toResumeValues("new"));
    const spec = buildRunSpec({ ...thread, ...from, graph: plan, kind: "resume", input }, systemPorts);
    const queued = isFork
      ? (await store.admit({ spec, coordinator: null, whenBusy: "reject" })).record
      : await wake(store, input);
    const saver = failingSaver(store, "killed", isKilled);
    const record = await executeAttempt(store, queued, { plan, saver });
    if (!isTerminal(record.state.status)) await executeAttempt(store, record, { plan });
  };
  return { graph, config, resume, store };
}

it("does not repeat a fork's finished task, and leaves the original branch intact", async () => {
  const paid: unknown[] = [];
  let dies = false;
  let isDead = false;
  const pay = () => {
    paid.push(interrupt("pay?"));
    return { log: paid.slice(-1) };
  };
  const slow = async () => {
    if (dies && !isDead) {
      await expect.poll(async () => (await graph.getState(thread)).values.log).toEqual(["new"]);
      isDead = true;
    }
    return { log: ["slow"] };
  };
  const { graph, resume } = await pause(single(pay).addNode("slow", slow).addEdge(START, "slow"));
  await graph.invoke(answer("old"), thread);
  const original = await graph.getState(thread);
  dies = true;
  await resume(() => isDead, true);
  expect([isDead, paid]).toEqual([true, ["old", "new"]]);
  expect((await graph.getState(thread)).values).toEqual({ log: ["new", "slow"] });
  expect((await graph.getState(original.config)).values).toEqual({ log: ["old", "slow"] });
});

it.each([
  ["a pause", "node"],
  ["a pause", "subgraph"],
  ["a fork", "node"],
  ["a fork", "subgraph"],
  ["an edit", "node"],
  ["an edit", "subgraph"],
])(
  "resumes exactly one interrupt after %s of a %s, wherever the worker dies",
  async (change, place) => {
    for (let killAt = 1, writes = 1; killAt <= writes + 1; killAt++) {
      const { graph, resume } = await pause(single(place === "node" ? askTwice : single(askTwice).compile()));
      const { tasks } = await graph.getState(thread);
      if (change === "a fork") await graph.invoke({ log: ["other branch"] }, thread);
      else if (change === "an edit")
        await graph.updateState((tasks[0]!.state as object | undefined) ?? thread, { log: [] }, START);
      writes = 0;
      await resume(() => ++writes >= killAt, change === "a fork");
      expect((await graph.getState(thread)).tasks, `write ${killAt}`).toMatchObject([
        { interrupts: [{ value: "second?" }] },
      ]);
      expect(await graph.invoke(answer("last"), thread), `write ${killAt}`).toEqual({ log: ["new", "last"] });
    }
  },
  60_000,
);

it("forks only for a valid resume value, and can replay the original afterwards", async () => {
  const { graph, config } = await pause(single(askTwice));
  await graph.invoke({ log: ["other branch"] }, thread);
  const unknownId = answer({ ["1".repeat(32)]: "new" });
  await expect(graph.invoke(unknownId, config as object)).rejects.toMatchObject({ code: "InvalidArgument" });
  expect((await graph.getState(thread)).values).toEqual({ log: ["other branch"] });
  await graph.invoke(answer("new"), config as object);
  await graph.invoke(null, config as object);
  expect(await graph.invoke(answer("again"), thread)).toMatchObject({ __interrupt__: [{ value: "second?" }] });
});

it("stays at a breakpoint if it wakes without a resume", async () => {
  const { graph, store } = await pause(single(() => ({ log: ["ran"] })).compile({ interruptBefore: ["ask"] }));
  const { state } = await executeAttempt(store, await wake(store), { plan: graph.plan });
  expect([state.status, (await graph.getState(thread)).next]).toEqual(["interrupted", ["ask"]]);
  expect(await graph.invoke(null, thread)).toEqual({ log: ["ran"] });
});

it("applies a resume once, although the thread first catches up with its checkpointer, wherever the worker dies", async () => {
  for (let killAt = 1, writes = 1; killAt <= writes + 1; killAt++) {
    const builder = single(askTwice);
    const { graph, resume, store } = await pause(builder);
    const checkpointer = new AgentmaticSaver(store);
    await builder.compile({ checkpointer }).invoke({ log: ["outside"] }, { configurable: { thread_id: "t" } });
    await checkpointer.release();
    writes = 0;
    await resume(() => ++writes >= killAt, false);
    const current = (await readCurrentRun(store, thread.threadId))!;
    if (current.state.pause?.dueMs === 0) await executeAttempt(store, await wake(store), { plan: graph.plan });
    expect(await graph.invoke(answer("last"), thread), `write ${killAt}`).toEqual({ log: ["outside", "new", "last"] });
  }
}, 60_000);

// A failover that loses writes to the companion thread must not leave a finished run without its state (P32).
import { Command, DeltaChannel, entrypoint, interrupt, START, StateGraph, task } from "@langchain/langgraph";
import { expect, it } from "vitest";
import { AgentmaticSaver, fromLangGraph, type LangGraphGraph } from "../../../../adapters/langgraph/mod.ts";
import { MemorySaver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { buildRunSpec } from "../../../../src/run/request/build-run-spec.ts";
import { isTerminal } from "../../../../src/run/run-record.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { pendingInterrupts } from "../../../../src/storage/checkpoint/format/decode-stored-interrupts.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { hasRunsOrState } from "../../../../src/storage/checkpoint/read/has-runs-or-state.ts";
import { snapshotShard } from "../../../simulation/cluster/store-failovers.ts";
import { type FailingOverThread, listFailures } from "../../../support/faults/failover-then-crash.ts";
import { until } from "../../../support/wait.ts";
import { executeAttempt } from "../execute-attempt.ts";
import { State } from "../sample-graphs.ts";

const readState = async (graph: LangGraphGraph) => (await graph.getState({ threadId: "t" })).values;
const answer = (value: string) => ({ kind: "one", value });
const draw = task("draw", async (padding: number) => ({ id: crypto.randomUUID(), text: "x".repeat(padding) }));

/** The thread has had one run before. Afterwards, the service must show the checkpoint that LangGraph has. */
async function checkFailovers(
  source: unknown,
  check: (thread: FailingOverThread, graph: LangGraphGraph) => Promise<void>,
): Promise<void> {
  const failures = await listFailures(async (thread) => {
    const graph = fromLangGraph(source, { name: "graph", checkpointer: thread.store });
    await graph.invoke({ log: [] }, { threadId: "t" });
    await check(thread, graph);
    const { config } = await graph.getState({ threadId: "t" });
    expect((await thread.store.head("t"))?.checkpointId).toBe(config.configurable?.checkpoint_id);
  });
  expect(failures).toEqual([]);
}

const singleNode = (node: () => { log: string[] }) =>
  new StateGraph(State).addNode("node", node).addEdge(START, "node");
const replying = singleNode(() => ({ log: ["reply"] }));

it("completes a thread's first run", async () => {
  const failures = await listFailures(async (thread) => {
    const graph = fromLangGraph(replying, { name: "graph", checkpointer: thread.store });
    const { values } = await thread.run(graph, "input", { log: ["in"] });
    expect(values).toEqual({ log: ["in", "reply"] });
    expect(await readState(graph)).toEqual({ log: ["in", "reply"] });
  });
  expect(failures).toEqual([]);
});

it.each(["a failover", "a deletion"])(
  "repeats a first run only if its state was not deleted, after %s",
  async (cause) => {
    const store = new MemoryStore();
    const saver = new MemorySaver({ store });
    const promote = snapshotShard(store, (threadId) => threadId === "lg/t");
    let executions = 0;
    const source = new StateGraph(State)
      .addNode("node", async () => {
        if (executions++ === 0)
          await (cause === "a failover" ? promote() : new AgentmaticSaver(saver).deleteThread("t"));
        return { log: ["reply"] };
      })
      .addEdge(START, "node");
    const { plan } = fromLangGraph(source, { name: "graph", checkpointer: saver });
    const input = encodeValue({ log: ["in"] });
    const spec = buildRunSpec({ threadId: "t", graph: plan, kind: "input", input }, systemPorts);

    let { record } = await saver.admit({ spec, coordinator: null, whenBusy: "reject" });
    while (!isTerminal(record.state.status)) record = await executeAttempt(saver, record, { plan });

    expect(record.state.status).toBe(cause === "a failover" ? "succeeded" : "failed");
    expect(await hasRunsOrState(saver, "lg/t")).toBe(cause === "a failover");
  },
);

it("keeps a run's answer and a state update", async () => {
  await checkFailovers(replying, async (thread, graph) => {
    const log = ["reply", "in", "reply"];
    expect((await thread.run(graph, "input", { log: ["in"] })).values).toEqual({ log });
    expect(await readState(graph)).toEqual({ log });
    await thread.run(graph, "update", { kind: "update", values: { log: ["edit"] } });
    expect(await readState(graph)).toEqual({ log: [...log, "edit"] });
  });
});

it("gives each answer to its own question", async () => {
  const asking = singleNode(() => ({ log: ["look?", "delete?"].map((text) => `${text} ${interrupt(text)}`) }));
  await checkFailovers(asking, async (thread, graph) => {
    expect((await thread.run(graph, "resume", answer("yes"))).question).toBe("delete?");
    expect((await thread.run(graph, "resume", answer("no"))).question).toBeUndefined();
    expect(await readState(graph)).toEqual({ log: ["look? yes", "delete? no"] });
  });
});

it("shows the question of a step that did not ask it before the failover", async () => {
  let executions = 0;
  const wavering = singleNode(() => ({ log: [executions++ === 0 ? "reply" : interrupt("sure?")] }));
  await checkFailovers(wavering, async (thread, graph) => {
    executions = 0;
    const { question } = await thread.run(graph, "input", { log: [] });
    expect(pendingInterrupts((await thread.store.get("t", ""))!)[0]?.value).toBe(question);
    if (question) await thread.run(graph, "resume", answer("yes"));
    expect((await readState(graph)).log.at(-1)).toBe(question ? "yes" : "reply");
  });
});

it("refuses the answer to a question that the companion's shard has lost", async () => {
  const store = new MemoryStore();
  const asking = singleNode(() => ({ log: [`delete? ${interrupt("delete?")}`] }))
    .addNode("second", () => ({ log: [`look? ${interrupt("look?")}`] }))
    .addEdge("node", "second");
  const graph = fromLangGraph(asking, { name: "graph", checkpointer: new MemorySaver({ store }) });
  const resume = (value: string) => graph.invoke(new Command({ resume: value }), { threadId: "t" });
  await graph.invoke({ log: [] }, { threadId: "t" });
  const promote = snapshotShard(store, (threadId) => threadId === "lg/t");
  await resume("no");
  promote();

  await expect(resume("yes")).rejects.toMatchObject({ code: "DataLoss" });

  expect(await graph.invoke(null, { threadId: "t" })).toMatchObject({ __interrupt__: [{ value: "delete?" }] });
  await resume("no");
  expect(await resume("yes")).toEqual({ log: ["delete? no", "look? yes"] });
});

it.each([
  { shard: "lg/t", given: "no", current: "look?", remaining: ["yes", "no"] },
  { shard: "t", given: "yes", current: "delete?", remaining: ["no"] },
])("refuses an answer if only $shard has lost the node's first one", async ({ shard, given, current, remaining }) => {
  const store = new MemoryStore();
  const asking = singleNode(() => ({ log: ["look?", "delete?"].map((text) => `${text} ${interrupt(text)}`) }));
  const graph = fromLangGraph(asking, { name: "graph", checkpointer: new MemorySaver({ store }) });
  const resume = (value: string) => graph.invoke(new Command({ resume: value }), { threadId: "t" });
  await graph.invoke({ log: [] }, { threadId: "t" });
  const promote = snapshotShard(store, (threadId) => threadId === shard);
  await resume("yes");
  promote();

  await expect(resume(given)).rejects.toMatchObject({ code: "DataLoss" });
  await expect(resume(given)).rejects.toMatchObject({ code: "DataLoss" });

  expect(await graph.invoke(null, { threadId: "t" })).toMatchObject({ __interrupt__: [{ value: current }] });
  for (const value of remaining) await resume(value);
  expect(await readState(graph)).toEqual({ log: ["look? yes", "delete? no"] });
});

it("shows no lost step after its repetition has failed", async () => {
  let executions = 0;
  const failing = singleNode(() => {
    if (executions++ > 0) throw new Error("The repetition failed.");
    return { log: ["reply"] };
  });
  const failures = await listFailures(async (thread) => {
    executions = 0;
    const graph = fromLangGraph(failing, { name: "graph", checkpointer: thread.store });
    await thread.run(graph, "input", { log: [] }).catch((error) => expect(error.code).toBe("NodeFailed"));
    expect((await thread.store.head("t"))?.checkpointId).toBe((await thread.store.head("lg/t"))?.checkpointId);
    executions = 0;
    expect(await graph.invoke(null, { threadId: "t" })).toEqual({ log: ["reply"] });
  });
  expect(failures).toEqual([]);
});

it("shows no lost step after a cancellation", async () => {
  const store = new MemoryStore();
  const saver = new MemorySaver({ store });
  const controller = new AbortController();
  let promote = () => {};
  const source = singleNode(() => {
    promote = snapshotShard(store, (threadId) => threadId === "lg/t");
    return { log: ["lost"] };
  })
    .addNode("second", () => {
      promote();
      controller.abort();
      return new Promise<never>(() => {});
    })
    .addEdge("node", "second");
  const graph = fromLangGraph(source, { name: "graph", checkpointer: saver });

  await expect(graph.invoke({ log: [] }, { threadId: "t", runId: "r", signal: controller.signal })).rejects.toThrow();
  await until(async () => (await saver.getRun("r"))?.state.status === "cancelled", { what: "the cancellation" });

  expect((await saver.head("t"))?.checkpointId).toBe((await saver.head("lg/t"))?.checkpointId);
  expect(await readState(graph)).toEqual({ log: [] });
});

it.each([0, 70_000])("keeps the task result of %i bytes that a question was about", async (padding) => {
  const copy = task("copy", async (id: string) => id);
  const approving = entrypoint("approving", async () => {
    const { id } = await draw(padding);
    const copied = await copy(id);
    interrupt(id);
    return { id, copied };
  });
  await checkFailovers(approving, async (thread, graph) => {
    const { question } = await thread.run(graph, "input", { log: [] });
    await thread.run(graph, "resume", answer("yes"));
    expect(await readState(graph)).toEqual({ id: question, copied: question });
  });
});

it("keeps the task result that a subgraph started from", async () => {
  const inner = singleNode(() => ({ log: [] })).compile();
  const calling = entrypoint("calling", async () => {
    const { id } = await draw(70_000);
    const { log } = await inner.invoke({ log: [id] });
    return { isConsistent: log.join() === id };
  });
  await checkFailovers(calling, async (thread, graph) => {
    await thread.run(graph, "input", { log: [] });
    expect(await readState(graph)).toEqual({ isConsistent: true });
  });
});

it("keeps the writes that a DeltaChannel is rebuilt from", async () => {
  const log = new DeltaChannel<string[], string[]>((list, writes) => [...list, ...writes.flat()]);
  const parallel = new StateGraph({ log })
    .addNode("a", () => ({ log: ["reply"] }))
    .addNode("b", () => ({ log: ["reply"] }))
    .addEdge(START, "a")
    .addEdge(START, "b");
  await checkFailovers(parallel, async (thread, graph) => {
    await thread.run(graph, "input", { log: ["in"] });
    expect(await readState(graph)).toEqual({ log: ["reply", "reply", "in", "reply", "reply"] });
  });
});

// A failover that loses writes to the companion thread must not leave a finished run without its state (P32).
import { Command, DeltaChannel, entrypoint, interrupt, START, StateGraph, task } from "@langchain/langgraph";
import { expect, it } from "vitest";
import { fromLangGraph, type LangGraphGraph } from "../../../adapters/langgraph/mod.ts";
import { MemorySaver, MemoryStore } from "../../../src/mod.ts";
import { pendingInterrupts } from "../../../src/storage/checkpoint/decode-stored-interrupts.ts";
import { snapshotShard } from "../../simulation/cluster/store-failovers.ts";
import { type FailingOverThread, listFailures } from "../../support/failover-then-crash.ts";
import { State } from "./sample-graphs.ts";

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

it("completes a thread's first run, or fails it so that its input can be submitted again", async () => {
  const failures = await listFailures(async (thread) => {
    const graph = fromLangGraph(replying, { name: "graph", checkpointer: thread.store });
    const submit = () => thread.run(graph, "input", { log: ["in"] });
    const { values } = await submit().catch((error) => (error.code === "FencedOut" ? submit() : Promise.reject(error)));
    expect(values).toEqual({ log: ["in", "reply"] });
    expect(await readState(graph)).toEqual({ log: ["in", "reply"] });
  });
  expect(failures).toEqual([]);
});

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

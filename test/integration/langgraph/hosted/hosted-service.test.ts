// A LangGraph.js graph behind the service, which has none of its code.
import {
  Annotation,
  DeltaChannel,
  interrupt,
  type LangGraphRunnableConfig,
  MemorySaver,
  START,
  StateGraph,
} from "@langchain/langgraph";
import { describe, expect, it } from "vitest";
import { AgentmaticSaver } from "../../../../adapters/langgraph/mod.ts";
import type { JoinedEvent, JoinOptions, RunsApi } from "../../../../src/run/api/runs-api.ts";
import { chatGraph, featureGraph, orderGraph, State } from "../sample-graphs.ts";
import { contentsOf, serveHosted } from "../serve-hosted.ts";

const thread = { threadId: "t" };

async function readEvents(runs: RunsApi, runId: string, options: JoinOptions): Promise<JoinedEvent[]> {
  const events: JoinedEvent[] = [];
  for await (const frame of runs.join(runId, options)) if (frame.type === "event") events.push(frame);
  return events;
}

async function resume(runs: RunsApi, answer: string, options = {}) {
  return await runs.wait((await runs.resume({ ...thread, answer, ...options })).runId);
}

describe("state", () => {
  it("takes plain input and shows the user's state, history and threads", async () => {
    const { runs, run } = await serveHosted(chatGraph());
    const { output } = await run({ messages: [{ role: "user", content: "hi" }] });
    expect(output).toEqual({
      messages: [
        expect.objectContaining({ type: "human", content: "hi", id: expect.any(String) }),
        expect.objectContaining({ type: "ai", content: "re: hi", id: expect.any(String) }),
      ],
    });
    expect((await runs.getState(thread)).values).toEqual(output);
    expect((await runs.getHistory(thread)).map(({ next }) => next)).toEqual([[], ["reply"], ["__start__"]]);
    expect(await runs.threads({ limit: 1 })).toEqual(["t"]);
  });

  it("edits, replays and forks from an earlier checkpoint", async () => {
    const { runs, run } = await serveHosted(orderGraph());
    await run({ log: ["in"] });
    const { checkpointId } = (await runs.getHistory(thread))[1]!;
    const proceed = async (threadId: string) => (await runs.wait((await runs.resume({ threadId })).runId)).output;
    const edit = await runs.updateState({ ...thread, checkpointId, values: { log: ["edit"] }, asNode: "charge" });
    expect(await runs.getState(thread)).toMatchObject({ ...edit, parentId: checkpointId, next: ["ship"] });
    expect(await proceed("t")).toEqual({ log: ["in", "charge", "edit", "ship"] });
    await runs.fork({ ...thread, newThreadId: "latest" });
    expect((await runs.getState({ threadId: "latest" })).values).toEqual({ log: ["in", "charge", "edit", "ship"] });
    await runs.fork({ ...thread, checkpointId, newThreadId: "earlier" });
    expect(await proceed("earlier")).toEqual({ log: ["in", "charge", "ship"] });
    expect((await run({ log: ["new"] }, { checkpointId })).output).toEqual({
      log: ["in", "charge", "new", "charge", "ship"],
    });
    await expect(runs.updateState({ ...thread, values: {}, asNode: "nobody" })).rejects.toMatchObject({
      code: "InvalidArgument",
    });
  });

  it.each(["a worker", "the application"])("shows and resumes a subgraph's interrupt that %s raised", async (by) => {
    const { runs, run, saver } = await serveHosted(featureGraph(new MemorySaver()));
    await using checkpointer = new AgentmaticSaver(saver);
    await (by === "a worker"
      ? run({ log: [] })
      : featureGraph(checkpointer).invoke({ log: [] }, { configurable: { thread_id: "t" } }));
    const { interrupts, tasks = [] } = await runs.getState(thread);
    expect(interrupts).toEqual([{ id: expect.stringMatching(/^[0-9a-f]{32}$/), value: "what?" }]);
    const inner = await runs.getState({ ...thread, ns: tasks[0]!.ns! });
    expect(inner).toMatchObject({ interrupts, values: { log: expect.arrayContaining(["first"]) } });
    expect((await resume(runs, "yes", { graph: "graph" })).output).toMatchObject({ last: "end" });
  });

  it("includes DeltaChannels and the pending writes of an interrupted superstep", async () => {
    const log = () => new DeltaChannel((before: string[], writes: string[][]) => [...before, ...writes.flat()]);
    const builder = new StateGraph(Annotation.Root({ log }))
      .addNode("work", () => ({ log: ["work"] }))
      .addNode("ask", () => ({ log: [interrupt("ok?")] }))
      .addEdge(START, "work")
      .addEdge(START, "ask");
    const { runs, run } = await serveHosted(builder);
    expect((await run({ log: ["in"] })).output).toEqual({ log: ["in", "work"] });
    expect(await runs.getState(thread)).toMatchObject({ values: { log: ["in", "work"] }, next: ["ask"] });
    expect((await resume(runs, "yes")).output).toEqual({ log: ["in", "yes", "work"] });
  });

  it("keeps the companion thread's writes out of the worker's checkpoint cache", async () => {
    const { runs, run } = await serveHosted(orderGraph((node) => interrupt(node)));
    for (const _round of [1, 2]) {
      expect((await run({ log: [] })).interrupts).toMatchObject([{ value: "charge" }]);
      expect((await resume(runs, "yes")).interrupts).toMatchObject([{ value: "ship" }]);
      expect((await resume(runs, "yes")).run.status).toBe("succeeded");
    }
  });

  it("names the node that failed, and retries from there", async () => {
    let failures = 1;
    const { runs, run, saver } = await serveHosted(
      orderGraph((node) => node === "ship" && failures-- > 0 && Promise.reject(new Error("no truck"))),
    );
    const { run: failed } = await run({ log: [] });
    const { state } = (await saver.getRun(failed.runId))!;
    expect(state.outcome?.error).toMatchObject({ code: "NodeFailed", details: { node: "ship" } });
    expect((await runs.getState(thread)).tasks).toMatchObject([{ name: "ship", error: "no truck" }]);
    expect((await runs.wait((await runs.retry(failed.runId)).runId)).output).toEqual({ log: ["charge", "ship"] });
  });

  it("gives the graph the long-term store of its tenant", async () => {
    const count = async (_: unknown, { store }: LangGraphRunnableConfig) => {
      const visits = ((await store!.get(["stats"], "visits"))?.value.visits ?? 0) + 1;
      await store!.put(["stats"], "visits", { visits });
      return { last: `${visits}` };
    };
    const { run } = await serveHosted(new StateGraph(State).addNode("count", count).addEdge(START, "count"));
    const visit = async (caller: string, id: string) =>
      (await run({}, { threadId: `${caller}/${id}`, context: { caller } })).output;
    expect([await visit("acme", "a"), await visit("acme", "b"), await visit("other", "a")]).toMatchObject([
      { last: "1" },
      { last: "2" },
      { last: "1" },
    ]);
  });

  it("passes options to the graph, but never another thread", async () => {
    const look = (_: unknown, { configurable, context, metadata }: LangGraphRunnableConfig) => ({
      log: [configurable?.thread_id, configurable?.run_id, configurable?.model, context?.plan, metadata?.user],
    });
    const { run } = await serveHosted(new StateGraph(State).addNode("look", look).addEdge(START, "look"));
    const options = { configurable: { thread_id: "other", model: "small" }, metadata: { user: "ada" } };
    const { output } = await run({}, { runId: "r", settings: { context: { plan: "pro", __langgraph__: options } } });
    expect(output).toEqual({ log: ["t", "r", "small", "pro", "ada"] });
  });
});

describe("whenBusy", () => {
  it.each([
    ["rollback", [], []],
    ["rollback", ["first"], ["first", "charge", "ship"]],
    ["interrupt", [], ["stuck", "charge"]],
  ] as const)("%s after the runs %j", async (whenBusy, earlier, retained) => {
    const stuck = Promise.withResolvers<void>();
    const graph = orderGraph(
      (node, log) => node === "ship" && log.at(-2) === "stuck" && new Promise(() => stuck.resolve()),
    );
    const { runs, run } = await serveHosted(graph);
    for (const text of earlier) await run({ log: [text] });
    const displaced = run({ log: ["stuck"] });
    await stuck.promise;
    const values = { log: [...retained, "new", "charge", "ship"] };
    expect((await run({ log: ["new"] }, { whenBusy })).output).toEqual(values);
    expect((await displaced).run.status).toBe("cancelled");
    expect((await runs.getState(thread)).values).toEqual(values);
  });

  it("rolls back a resume, so that its interrupt accepts another value", async () => {
    const stuck = Promise.withResolvers<void>();
    const builder = new StateGraph(State)
      .addNode("ask", () => ({ log: [interrupt("ok?")] }))
      .addNode("act", ({ log }) => (log.includes("yes") ? new Promise<object>(() => stuck.resolve()) : {}))
      .addEdge(START, "ask")
      .addEdge("ask", "act");
    const { runs, run } = await serveHosted(builder);
    await run({});
    await runs.resume({ ...thread, answer: "yes" });
    await stuck.promise;
    expect((await resume(runs, "no", { whenBusy: "rollback" })).output).toEqual({ log: ["no"] });
  });
});

describe("events", () => {
  const request = { ...thread, graph: "graph", input: { messages: ["hi"] } };

  it("streams the user's nodes, and replays the committed events from the store", async () => {
    const { runs, saver } = await serveHosted(chatGraph());
    const events = ["values", "updates", "messages"] as const;
    const { runId } = await runs.submit({ ...request, events });
    const live = await readEvents(runs, runId, { events });
    expect(live.map(({ kind, node }) => `${kind} ${node}`)).toEqual([
      "values ",
      "messages reply",
      "updates reply",
      "values ",
    ]);
    expect(contentsOf(live[2]!.data)).toEqual(["re: hi"]);
    const other = await serveHosted(chatGraph(), "graph", saver);
    const replayed = await readEvents(other.runs, runId, { events: ["values", "updates"] });
    expect(replayed.map(({ data }) => data)).toEqual(live.filter(({ seq }) => seq > 0).map(({ data }) => data));
  });

  it.each([
    ["debug", { type: "task_result" }],
    ["events", { event: "on_chain_end", name: "reply" }],
    ["protocol", { type: "event", method: "messages" }],
  ])("forwards the mode %s", async (mode, expected) => {
    const { runs } = await serveHosted(chatGraph());
    const settings = { context: { __langgraph__: { streamModes: [mode] } } };
    const { runId } = await runs.submit({ ...request, settings, events: ["custom"] });
    const parts = (await readEvents(runs, runId, { events: ["custom"] })).map(({ data }) => data);
    expect(parts).toContainEqual({ langgraph: [[], mode, expect.objectContaining(expected)] });
  });
});

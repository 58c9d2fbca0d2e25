/** However an untracked value is supplied, it must never be stored. */
import { describe, expect, it, vi } from "vitest";
import { Annotation, Command, MemorySaver, Send, START, StateGraph, untracked } from "../../../../src/mod.ts";
import { checkCrashes, virtualPorts } from "../../../../src/testing/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import { listChannel, recordingSaver, thread } from "../helpers.ts";

const secret = "sk-never-stored";
class Socket {}
const channels = { key: untracked<unknown>(), log: listChannel() };

describe.each([
  ["a secret", secret],
  ["a socket", new Socket()],
])("%s", (_what, key) => {
  const use = (state: { key?: unknown }) => ({ log: [state.key === key ? "has it" : "lacks it"] });
  const interruptingGraph = () =>
    new StateGraph(channels)
      .addNode("ask", (state, ctx) => (ctx.interrupt("go?") ? use(state) : {}))
      .addNode("use", use)
      .addEdge(START, "ask")
      .addConditionalEdges("ask", (state) => (state.key === key ? ["use"] : []), ["use"]);

  it("is usable but not stored when passed as input", async () => {
    const { saver, recordedText } = recordingSaver();
    const graph = new StateGraph(channels).addNode("use", use).addEdge(START, "use").compile({ checkpointer: saver });
    const log = ["given"];
    const running = graph.invoke({ key, log }, thread);
    log.push("too late");
    await running;
    expect((await graph.invoke({ key }, thread)).log).toEqual(["given", "has it", "has it"]);
    expect(recordedText()).not.toContain(secret);
  });

  it("is usable but not stored when passed in a Command's update or Send", async () => {
    const { saver, recordedText } = recordingSaver();
    const graph = interruptingGraph().compile({ checkpointer: saver });
    await graph.invoke({}, thread);
    const command = new Command({ resume: true, update: { key, log: ["given"] }, goto: new Send("use", { key }) });
    expect((await graph.invoke(command, thread)).log).toEqual(["given", "has it", "has it", "has it"]);
    const first = await graph.invoke(new Command({ update: { key }, goto: "use" }), { threadId: "new" });
    expect(first.log).toEqual(["has it"]);
    expect(recordedText()).not.toContain(secret);
  });

  it("is visible to updateState's edges but not to the next run", async () => {
    const { saver, recordedText } = recordingSaver();
    const graph = interruptingGraph().compile({ checkpointer: saver });
    await graph.invoke({}, thread);
    await graph.updateState(thread, { key, log: ["edited"] }, "ask");
    expect((await graph.invoke(null, thread)).log).toEqual(["edited", "lacks it"]);
    expect(recordedText()).not.toContain(secret);
  });

  it("is not stored by a subgraph's updateState", async () => {
    const { saver, recordedText } = recordingSaver();
    const graph = new StateGraph({ log: listChannel() })
      .addNode("inner", interruptingGraph().compile())
      .addEdge(START, "inner")
      .compile({ checkpointer: saver });
    await graph.invoke({}, thread);
    const subgraphConfig = (await graph.getState(thread))?.tasks[0]?.state;
    await graph.updateState(subgraphConfig as never, { key, log: ["edited"] } as never);
    expect((await graph.invoke(new Command({ resume: true }), thread)).log).toEqual(["edited", "lacks it"]);
    expect(recordedText()).not.toContain(secret);
  });

  it("is not stored in the pending writes of a task that sends the whole state", async () => {
    const { saver, recordedText } = recordingSaver();
    const graph = new StateGraph(channels)
      .addNode("login", () => ({ key, log: ["logged in"] }))
      .addNode(
        "beside",
        async () =>
          void (await until(() => recordedText().includes("logged in"), { what: "the pending writes to be stored" })),
      )
      .addNode("use", use)
      .addEdge(START, "login")
      .addEdge(START, "beside")
      .addConditionalEdges("login", (state) => new Send("use", state), ["use"])
      .compile({ checkpointer: saver });
    expect((await graph.invoke({}, thread)).log).toEqual(["logged in", "has it"]);
    expect(recordedText()).not.toContain(secret);
  });

  it("is not stored as a default when the thread is branched", async () => {
    const { saver, recordedText } = recordingSaver();
    const graph = new StateGraph({ key: untracked<unknown>({ default: () => key }), log: listChannel() })
      .addNode("use", use)
      .addEdge(START, "use")
      .compile({ checkpointer: saver, interruptBefore: ["use"] });
    await graph.invoke({}, thread);
    expect((await graph.invoke(null, await graph.branch(thread, "other"))).log).toEqual(["has it"]);
    expect(recordedText()).not.toContain(secret);
  });
});

it("a Send's serialization error names the tracked field, not the untracked one", async () => {
  const graph = new StateGraph(channels)
    .addNode({ send: () => ({}), use: () => ({}) })
    .addEdge(START, "send")
    .addConditionalEdges("send", () => new Send("use", { key: new Socket(), other: new Socket() }), ["use"])
    .compile({ checkpointer: new MemorySaver() });
  await expect(graph.invoke({}, thread)).rejects.toThrow(
    errorWith("StateNotSerializable", { path: 'Send("use").args.other' }),
  );
});

it("rejects an untracked value for a cluster run before submitting it", async () => {
  const start = vi.fn(() => Promise.reject(new Error("started")));
  const graph = new StateGraph({ key: untracked<string>(), n: Annotation<number> })
    .addNode("use", () => ({}))
    .addEdge(START, "use")
    .compile({ checkpointer: new MemorySaver(), cluster: { runner: () => ({ start }) } });
  const key = secret;
  for (const [field, call] of Object.entries({
    "input.key": () => graph.invoke({ key }, thread),
    "input.update.key": () => graph.invoke(new Command({ update: { key } }), thread),
    "goto[0].args.key": () => graph.invoke(new Command({ goto: new Send("use", { key }) }), thread),
    "values.key": () => graph.updateState(thread, { key }),
  })) {
    const message = expect.stringContaining("untracked");
    await expect(call()).rejects.toMatchObject({ code: "InvalidArgument", message, details: { field } });
  }
  expect(start).not.toHaveBeenCalled();
  await expect(graph.invoke({ n: 1 }, thread)).rejects.toThrow("started");
});

it("checkCrashes detects a graph that needs an untracked input after a crash", async () => {
  const graph = new StateGraph(channels)
    .addNode("use", ({ key }) => ({ log: [key ? "has it" : "lacks it"] }))
    .addEdge(START, "use")
    .compile({ name: "keyed" });
  await expect(checkCrashes({ graph, input: { key: secret }, ports: () => virtualPorts() })).rejects.toThrow(
    errorWith("FailedPrecondition", { graph: "keyed" }, "has it"),
  );
});

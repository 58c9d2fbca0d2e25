// What `fromLangGraph` accepts, and what reaches the graph and returns from it.
import { AIMessage, AIMessageChunk, ToolMessage } from "@langchain/core/messages";
import type { StreamEvent } from "@langchain/core/tracers/log_stream";
import {
  Annotation,
  Command,
  InMemoryStore,
  interrupt,
  type LangGraphRunnableConfig,
  MessagesAnnotation,
  Send,
  START,
  StateGraph,
  StateSchema,
  UntrackedValue,
} from "@langchain/langgraph";
import { describe, expect, it, vi } from "vitest";
import { fromLangGraph } from "../../../../adapters/langgraph/mod.ts";
import { DrawableGraph } from "../../../../src/engine/picture/drawable-graph.ts";
import { MemorySaver as Store } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { chatGraph, orderGraph, State } from "../sample-graphs.ts";
import { contentsOf } from "../serve-hosted.ts";

const thread = { threadId: "t" };
const host = (graph: unknown) => fromLangGraph(graph, { name: "graph", checkpointer: new Store() });
const oneNode = (node: (state: typeof State.State, config: LangGraphRunnableConfig) => object) =>
  new StateGraph(State).addNode("only", node).addEdge(START, "only");

async function collect<T>(parts: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const part of parts) all.push(part);
  return all;
}

describe("sources", () => {
  const greeter = (name: string) => oneNode(() => ({ log: [name] }));

  it.each([
    ["a builder", greeter("ada")],
    ["an agent", { graph: greeter("ada").compile() }],
    ["a promise", Promise.resolve(greeter("ada").compile())],
    ["a factory", async ({ configurable }: LangGraphRunnableConfig) => greeter(configurable?.name)],
  ])("runs %s", async (_kind, source) => {
    expect(await host(source).invoke({}, { ...thread, configurable: { name: "ada" } })).toEqual({ log: ["ada"] });
  });

  it("fails the run if its factory throws", async () => {
    await expect(host(() => Promise.reject(new Error("no key"))).invoke({}, thread)).rejects.toMatchObject({
      code: "NodeFailed",
    });
  });

  it("draws the user's nodes", () => {
    expect(new DrawableGraph(host(orderGraph()).plan, {}).drawMermaid()).toMatch(/charge[\s\S]*ship/);
  });
});

describe("options", () => {
  it("passes metadata and tags, and in this process also a store and callbacks", async () => {
    const store = new InMemoryStore();
    const handleChainStart = vi.fn();
    const graph = host(
      oneNode((_, { store, metadata, tags }) =>
        store!.put(["seen"], "k", { user: metadata?.user, tags }).then(() => ({})),
      ),
    );
    await graph.invoke(
      {},
      { ...thread, store, callbacks: [{ handleChainStart }], metadata: { user: "ada" }, tags: ["paid"] },
    );
    expect((await store.get(["seen"], "k"))?.value).toEqual({ user: "ada", tags: expect.arrayContaining(["paid"]) });
    await vi.waitFor(() => expect(handleChainStart).toHaveBeenCalled());
  });

  it("shows the same items through a replaced store and its replacement", async () => {
    const own = new InMemoryStore();
    const seen: unknown[] = [];
    const compiled = oneNode(async (_, { store }) => {
      await own.put(["n"], "k", { drink: "tea" });
      seen.push((await store!.get(["n"], "k"))?.value);
      return {};
    }).compile({ store: own });
    const options = { name: "graph", checkpointer: new Store(), store: { replacesInMemory: true } };
    await fromLangGraph(compiled, options).invoke({}, thread);
    expect([seen, await own.get(["n"], "k")]).toEqual([[{ drink: "tea" }], null]);
  });

  it("reports the options that cannot reach a worker", async () => {
    const cluster = { runner: () => ({ start: () => Promise.reject(new Error("submitted")) }) };
    const graph = fromLangGraph(orderGraph(), { checkpointer: new Store(), cluster });
    await expect(graph.invoke({}, { ...thread, store: new InMemoryStore() })).rejects.toMatchObject({
      code: "Unsupported",
      details: { field: "store" },
    });
    using warn = vi.spyOn(process, "emitWarning").mockReturnValue();
    await expect(graph.invoke({}, { ...thread, callbacks: [{}], configurable: { pick: () => 1 } })).rejects.toThrow(
      "submitted",
    );
    expect(warn).toHaveBeenCalledTimes(2);
  });

  it("gives its residency rule to a run that a node starts", async () => {
    const options = { checkpointer: new Store({ region: "eu-west-1" }), region: "eu-west-1" };
    const inner = fromLangGraph(orderGraph(), options);
    const outer = fromLangGraph(
      oneNode(() => inner.invoke({}, { threadId: "inner", runId: "inner" })),
      options,
    );
    await outer.invoke({}, { ...thread, residency: "eu" });
    expect((await options.checkpointer.getRun("inner"))?.spec.residency?.regions).toContain("eu-west-1");
    expect((await inner.getState({ threadId: "inner" })).values).toEqual({ log: ["charge", "ship"] });
  });
});

describe("results", () => {
  it("restores LangChain's classes", async () => {
    const value = [
      new AIMessageChunk("a"),
      new ToolMessage({ content: "b", tool_call_id: "1" }),
      new Set([1]),
      new Map([["k", new AIMessage("c")]]),
    ];
    const graph = host(
      new StateGraph(Annotation.Root({ value: Annotation() }))
        .addNode("make", () => ({ value }))
        .addEdge(START, "make"),
    );
    const result = (await graph.invoke({}, thread)) as { value: unknown[] };
    expect(result.value).toEqual([AIMessageChunk, ToolMessage, Set, Map].map((type) => expect.any(type)));
  });

  it("returns untracked output, and stores only the run's own structuredResponse", async () => {
    const outputs = [{ structuredResponse: { spam: true }, secret: "s" }, {}];
    const schema = new StateSchema({ structuredResponse: new UntrackedValue(), secret: new UntrackedValue() });
    const graph = host(new StateGraph(schema).addNode("judge", () => outputs.shift()!).addEdge(START, "judge"));
    expect(await graph.invoke({}, { ...thread, runId: "r" })).toEqual({
      structuredResponse: { spam: true },
      secret: "s",
    });
    expect(await graph.invoke({}, { ...thread, runId: "r" })).toEqual({ structuredResponse: { spam: true } });
    expect(await graph.invoke({}, thread)).toEqual({});
  });

  it("stores a chat in space proportional to its length", async () => {
    const checkpointer = new Store();
    const graph = fromLangGraph(chatGraph(), { checkpointer });
    const writes = [vi.spyOn(checkpointer, "commit"), vi.spyOn(checkpointer, "putWrites")];
    const sizeOf = (value: unknown): number =>
      value instanceof Uint8Array
        ? value.length
        : typeof value === "object"
          ? Object.values(value ?? {}).reduce<number>((sum, item) => sum + sizeOf(item), 0)
          : 0;
    const [turns, messageBytes] = [60, 2_000];
    for (let turn = 0; turn < turns; turn++)
      await graph.invoke({ messages: [`${turn}`.padEnd(messageBytes, ".")] }, thread);
    // Storing the whole chat after each turn would alone take 30 times its size.
    expect(sizeOf(writes.map(({ mock }) => mock.calls)) / (2 * turns * messageBytes)).toBeLessThan(9);
  });
});

describe("time travel", () => {
  it("replays and edits from the history", async () => {
    const graph = host(chatGraph());
    await graph.invoke({ messages: ["hi"] }, thread);
    const [, asked] = await collect(graph.getStateHistory(thread));
    expect(contentsOf(await graph.invoke(null, asked!.config))).toEqual(["hi", "re: hi"]);
    const edited = await graph.updateState(asked!.config, {
      messages: [new AIMessage({ id: asked!.values.messages[0].id, content: "ho" })],
    });
    expect(contentsOf(await graph.invoke(null, edited))).toEqual(["ho", "re: ho"]);
  });

  it.each([false, true])("resumes an interrupt after an edit (in a subgraph: %s)", async (isNested) => {
    const asking = oneNode(({ last }) => ({ log: [`${last} ${interrupt("ok?")}`] }));
    const graph = host(isNested ? oneNode(asking.compile() as never) : asking);
    await graph.invoke({}, thread);
    const { tasks } = await graph.getState(thread);
    await graph.updateState(isNested ? (tasks[0]!.state as object) : thread, { last: "edited" }, START);
    expect(await graph.invoke(new Command({ resume: "yes" }), thread)).toMatchObject({ log: ["edited yes"] });
  });

  it("accepts Send in a Command", async () => {
    const graph = host(chatGraph());
    await graph.invoke({ messages: ["hi"] }, thread);
    const goto = new Send("reply", { messages: [new AIMessage("aside")] });
    expect(contentsOf(await graph.invoke(new Command({ goto }), thread))).toEqual(["hi", "re: hi", "re: aside"]);
  });
});

describe("streams", () => {
  const input = { messages: ["hi"] };

  it("streams the answer of a nested agent without subgraphs", async () => {
    const graph = host(
      new StateGraph(MessagesAnnotation).addNode("helper", chatGraph() as never).addEdge(START, "helper"),
    );
    expect(await collect(graph.stream(input, { ...thread, streamMode: "messages" }))).toMatchObject([
      [{ content: "re: hi" }, {}],
    ]);
  });

  it.each([{}, { includeNames: ["reply"] }])(
    "yields LangGraph's version 2 events with the filter %j",
    async (filter) => {
      const outline = (events: StreamEvent[]) =>
        events.map(({ event, name, data }) => [event, name, Object.keys(data.chunk ?? {})]);
      const expected = outline(await collect(chatGraph().streamEvents(input, { version: "v2" }, filter)));
      expect(
        outline(await collect(host(chatGraph()).streamEvents(input, { ...thread, version: "v2" }, filter))),
      ).toEqual(expected);
    },
  );

  it("returns LangGraph's run stream for version 3", async () => {
    const run = await host(chatGraph()).streamEvents(input, { ...thread, version: "v3" });
    expect(await Promise.all((await collect(run.messages)).map(({ text }) => text))).toEqual(["re: hi"]);
    expect(contentsOf(await run.output)).toEqual(["hi", "re: hi"]);
  });
});

// Runs LangGraph.js graphs through `fromLangGraph` in one process.
import { AIMessage, HumanMessage } from "@langchain/core/messages";
import {
  Command,
  type Interrupt,
  interrupt,
  type LangGraphRunnableConfig,
  MemorySaver,
  MessagesAnnotation,
  START,
  StateGraph,
} from "@langchain/langgraph";
import { describe, expect, it, vi } from "vitest";
import { AgentmaticSaver, fromLangGraph } from "../../../../adapters/langgraph/mod.ts";
import { Annotation as OurAnnotation, StateGraph as OurGraph } from "../../../../src/mod.ts";
import { MemorySaver as Store } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { refreshed } from "../../../../src/storage/savers.ts";
import { copyThread } from "../../../../src/storage/transfer/mod.ts";
import { invalidField, mentioning } from "../../../support/error-matchers.ts";
import { chainGraph, featureGraph, interruptGraph, State } from "../sample-graphs.ts";

async function collect(parts: AsyncIterable<unknown>): Promise<unknown[]> {
  const read: unknown[] = [];
  for await (const part of parts) read.push(part);
  return read;
}

const threadConfig = (threadId: string) => ({ configurable: { thread_id: threadId } });

describe("fromLangGraph", () => {
  it("returns the graph's output and keeps state that LangGraph.js can read", async () => {
    const store = new Store();
    const graph = fromLangGraph(chainGraph(new MemorySaver(), "x"), { checkpointer: store });
    expect(await graph.invoke({ log: ["in"] }, threadConfig("t"))).toEqual({
      log: ["in", "xa", "xb", "xc"],
      last: "x",
    });
    // The usual LangGraph.js config options must be accepted.
    const usual = { ...threadConfig("t"), tags: ["a"], metadata: { user: "Ann" }, runName: "mail", callbacks: [] };
    const second = await graph.invoke({ log: ["more"] }, usual as ReturnType<typeof threadConfig>);
    expect(second).toEqual({ log: ["in", "xa", "xb", "xc", "more", "xa", "xb", "xc"], last: "x" });
    expect((await graph.getState(threadConfig("t"))).values).toEqual(second);
    expect((await chainGraph(new AgentmaticSaver(store)).getState(threadConfig("t"))).values).toEqual(second);
    // An unfinished claim would block pruning.
    expect(await store.listRuns({ threadId: "lg/t", statuses: ["queued", "running"], limit: 10 })).toEqual([]);
  });

  it("copies and deletes the companion thread with the thread", async () => {
    const store = new Store();
    const graph = fromLangGraph(chainGraph(new MemorySaver(), "x"), { checkpointer: store });
    const first = await graph.invoke({ log: ["in"] }, threadConfig("t"));
    await copyThread(store, "t", { threadId: "copy" });
    await expect(copyThread(store, "t", { threadId: "copy" })).rejects.toMatchObject({ code: "AlreadyExists" });
    expect((await graph.getState(threadConfig("copy"))).values).toEqual(first);
    expect(await graph.invoke({ log: ["more"] }, threadConfig("copy"))).toMatchObject({
      log: ["in", "xa", "xb", "xc", "more", "xa", "xb", "xc"],
    });
    // A target ID is taken even if only its companion thread exists.
    await store.deleteThread("copy");
    await new AgentmaticSaver(store).copyThread("t", "taken");
    await expect(copyThread(store, "t", { threadId: "taken" })).rejects.toMatchObject({ code: "AlreadyExists" });
    await graph.deleteThread("t");
    expect(await store.threads({ limit: 10 })).toEqual(["lg/copy", "lg/taken"]);
    expect(await graph.invoke({ log: ["new"] }, threadConfig("t"))).toMatchObject({ log: ["new", "xa", "xb", "xc"] });
  });

  it("getState refreshes the expiry of the thread and its companion", async () => {
    const store = new Store();
    await fromLangGraph(interruptGraph(), { checkpointer: store }).invoke({ log: [] }, threadConfig("t"));
    const touch = vi.spyOn(store, "touch");
    await fromLangGraph(interruptGraph(), { checkpointer: refreshed(store) }).getState(threadConfig("t"));
    expect(touch.mock.calls.map(([threadId]) => threadId)).toEqual(["lg/t", "t"]);
  });

  it("does not copy an unrelated LangGraph.js thread with the same ID", async () => {
    const store = new Store();
    const ours = new OurGraph({ said: OurAnnotation<string>() })
      .addNode("say", () => ({ said: "hello" }))
      .addEdge(START, "say")
      .compile({ checkpointer: store });
    await ours.invoke({}, { threadId: "t" });
    await chainGraph(new AgentmaticSaver(store)).invoke({ log: [] }, threadConfig("t"));
    await copyThread(store, "t", { threadId: "copy" });
    expect(await store.threads({ limit: 10 })).toEqual(["copy", "lg/t", "t"]);
  });

  it("applies a run's residency rule to the companion thread", async () => {
    const store = new Store({ region: "eu-west-1" });
    const open = (region: string) => fromLangGraph(chainGraph(new MemorySaver(), "x"), { checkpointer: store, region });
    await open("eu-west-1").invoke({ log: ["in"] }, { ...threadConfig("t"), residency: "eu" });
    expect((await open("eu-west-1").getState(threadConfig("t"))).values.last).toBe("x");
    const outside = { code: "ResidencyViolation" };
    await expect(open("us-east-1").getState(threadConfig("t"))).rejects.toMatchObject(outside);
    const outsideRegion = chainGraph(new AgentmaticSaver(store, { region: "us-east-1" }));
    await expect(outsideRegion.invoke({ log: ["more"] }, threadConfig("t"))).rejects.toMatchObject(outside);
    await expect(chainGraph(new AgentmaticSaver(store)).getState(threadConfig("t"))).rejects.toMatchObject(outside);
    await expect(new AgentmaticSaver(store, { region: "us-east-1" }).copyThread("t", "copy")).rejects.toMatchObject(
      outside,
    );
    await new AgentmaticSaver(store, { region: "eu-north-1" }).copyThread("t", "copy");
    const inside = chainGraph(new AgentmaticSaver(store, { region: "eu-north-1" }));
    expect((await inside.invoke({ log: ["more"] }, threadConfig("t"))).log).toContain("more");
  });

  it("returns an interrupt and resumes without repeating steps", async () => {
    const graph = fromLangGraph(featureGraph(new MemorySaver()), { checkpointer: new Store() });
    const paused = (await graph.invoke({ log: ["in"] }, threadConfig("t"))) as {
      log: string[];
      __interrupt__: { value: unknown }[];
    };
    expect(paused.__interrupt__).toMatchObject([{ value: "what?" }]);
    expect(paused.log).toEqual(["in", "fan", "part 1", "part 2", "part 3"]);
    const returned = (await graph.invoke(new Command({ resume: "yes" }), threadConfig("t"))) as {
      log: string[];
      last: string;
    };
    expect(returned.log).toEqual(["in", "fan", "part 1", "part 2", "part 3", "first", "resumed yes"]);
    expect(returned.last).toBe("end");
    expect(returned).not.toHaveProperty("__interrupt__");
  });

  it("resumes by the interrupt IDs from stream and getState, like LangGraph.js", async () => {
    for (const source of ["stream", "getState"] as const) {
      const reference = interruptGraph(new MemorySaver());
      const ours = fromLangGraph(interruptGraph(), { name: "asks", checkpointer: new Store() });
      for (const graph of [reference, ours]) {
        const parts = await collect(await graph.stream({ log: [] }, { ...threadConfig("t"), streamMode: "updates" }));
        const returned = parts.flatMap((part) => (part as { __interrupt__?: Interrupt[] }).__interrupt__ ?? []);
        const state = (await graph.getState(threadConfig("t"))).tasks.flatMap(
          ({ interrupts }) => interrupts as Interrupt[],
        );
        const ids = (source === "stream" ? returned : state).map(({ id }) => id!);
        expect(ids).toHaveLength(2);
        const resume = { [ids[0]!]: false, [ids[1]!]: { kept: true } };
        const end = await graph.invoke(new Command({ resume }), threadConfig("t"));
        expect(end).toEqual({ log: ["one false", 'two {"kept":true}', "end undefined"] });
      }
    }
  });

  it("rejects the ID of an interrupt that is no longer pending", async () => {
    const graph = fromLangGraph(interruptGraph(), { name: "asks", checkpointer: new Store() });
    await graph.invoke({ log: [] }, threadConfig("t"));
    const [first, second] = (await graph.getState(threadConfig("t"))).tasks.map(({ interrupts }) => interrupts[0]!.id!);
    const answer = (id: string) => graph.invoke(new Command({ resume: { [id]: "yes" } }), threadConfig("t"));
    expect(await answer(first!)).toMatchObject({ __interrupt__: [{ value: "two?" }] });
    await expect(answer(first!)).rejects.toMatchObject({ code: "InvalidArgument" });
    expect(await answer(second!)).toEqual({ log: ['one "yes"', 'two "yes"', "end undefined"] });
    await expect(answer(second!)).rejects.toMatchObject({ code: "FailedPrecondition" });
  });

  it("applies update and goto together with resume, like LangGraph.js", async () => {
    const reference = interruptGraph(new MemorySaver());
    const ours = fromLangGraph(interruptGraph(), { name: "asks", checkpointer: new Store() });
    for (const graph of [reference, ours]) {
      await graph.invoke({ log: [] }, threadConfig("t"));
      const [first, second] = (await graph.getState(threadConfig("t"))).tasks.map(
        ({ interrupts }) => interrupts[0]!.id!,
      );
      const resume = { [first!]: 1, [second!]: 2 };
      const command = new Command({ resume, update: { log: ["resumed"], last: "caller" }, goto: "aside" });
      const log = ["resumed", "aside", "one 1", "two 2", "end caller"];
      expect(await graph.invoke(command, threadConfig("t"))).toEqual({ log, last: "caller" });
    }
  });

  it("keeps each update when interrupts are resumed one at a time", async () => {
    const graph = fromLangGraph(interruptGraph(), { name: "asks", checkpointer: new Store() });
    const paused = (await graph.invoke({ log: [] }, threadConfig("t"))) as { __interrupt__: Interrupt[] };
    const answer = (index: number, last: string) => {
      const resume = { [paused.__interrupt__[index]!.id!]: index };
      return graph.invoke(new Command({ resume, update: { log: [`resumed ${last}`], last } }), threadConfig("t"));
    };
    await answer(1, "x");
    const log = ["resumed x", "resumed y", "one 0", "two 1", "end y"];
    expect(await answer(0, "y")).toEqual({ log, last: "y" });
  });

  it("streams events in LangGraph.js's format", async () => {
    const compiled = new StateGraph(MessagesAnnotation)
      .addNode("say", (_state, config: LangGraphRunnableConfig) => {
        config.writer?.({ progress: 1 });
        return { messages: [new AIMessage({ id: "1", content: "hello" })] };
      })
      .addEdge(START, "say")
      .compile();
    const graph = fromLangGraph(compiled, { name: "says", checkpointer: new Store() });
    const input = { messages: [new HumanMessage({ id: "0", content: "hi" })] };
    for (const streamMode of ["values", "updates", "custom", ["values", "updates", "custom", "messages"]] as const) {
      const ours = await collect(graph.stream(input, { ...threadConfig(`${streamMode}`), streamMode }));
      const reference = await collect(
        await compiled.stream(input, {
          streamMode: streamMode as "values",
          configurable: { __pregel_checkpointer: new MemorySaver(), thread_id: "t" },
        }),
      );
      const normalize = (parts: unknown[]) =>
        JSON.stringify(parts, (key, value) =>
          /^(langgraph_|ls_|__|checkpoint_ns|run_id|graph_id|thread_id)/.test(key) ? undefined : value,
        );
      expect(normalize(ours)).toEqual(normalize(reference));
    }
    const [values] = (await collect(graph.stream(input, { ...threadConfig("class"), streamMode: "values" }))).slice(
      -1,
    ) as [{ messages: unknown[] }];
    expect(values.messages.at(-1)).toBeInstanceOf(AIMessage);
  });

  it("rejects a missing checkpointer, an invalid graph and an unknown checkpoint", async () => {
    const graph = fromLangGraph(chainGraph(new MemorySaver()));
    await expect(graph.invoke({ log: [] })).rejects.toMatchObject({ code: "FailedPrecondition" });
    await expect(graph.getState(threadConfig("t"))).rejects.toMatchObject({ code: "FailedPrecondition" });
    expect(() => fromLangGraph({})).toThrow(invalidField("compiled"));
    const stored = fromLangGraph(chainGraph(new MemorySaver()), { checkpointer: new Store() });
    const fork = { configurable: { thread_id: "t", checkpoint_id: "c" } };
    await expect(stored.invoke(null, fork)).rejects.toMatchObject({ code: "NotFound" });
  });
});

describe("fromLangGraph compatibility", () => {
  it("interrupts and resumes inside an error handler", async () => {
    const errorHandler = () => ({ log: [`handled ${interrupt("again?")}`] });
    const compiled = new StateGraph(State)
      .addNode("fail", () => Promise.reject(new Error("no")), { errorHandler })
      .addEdge(START, "fail")
      .compile();
    const graph = fromLangGraph(compiled, { checkpointer: new Store() });
    expect(await graph.invoke({}, threadConfig("t"))).toMatchObject({ __interrupt__: [{ value: "again?" }] });
    expect(await graph.invoke(new Command({ resume: "no" }), threadConfig("t"))).toEqual({ log: ["handled no"] });
  });

  it("preserves LangChain messages in interrupts and resume values", async () => {
    const compiled = new StateGraph(MessagesAnnotation)
      .addNode("ask", () => interrupt({ draft: new AIMessage("so?") }) as never)
      .addEdge(START, "ask")
      .compile();
    const graph = fromLangGraph(compiled, { checkpointer: new Store() });
    expect(await graph.invoke({ messages: [] }, threadConfig("t"))).toMatchObject({
      __interrupt__: [{ value: { draft: expect.any(AIMessage) } }],
    });
    const resume = { messages: [new HumanMessage("so")] };
    expect(await graph.invoke(new Command({ resume }), threadConfig("t"))).toMatchObject({
      messages: [{ content: "so" }],
    });
  });

  it("rejects a resume value that is nested too deeply and leaves the interrupt pending", async () => {
    const graph = fromLangGraph(interruptGraph(), { checkpointer: new Store() });
    await graph.invoke({}, threadConfig("t"));
    let resume: unknown = "yes";
    for (let level = 0; level < 100_000; level++) resume = [resume];
    await expect(graph.invoke(new Command({ resume }), threadConfig("t"))).rejects.toMatchObject({
      code: "StateNotSerializable",
      message: mentioning(500),
    });
    expect((await graph.getState(threadConfig("t"))).next).not.toEqual([]);
  });

  it.each([false, true])("streams subgraph messages only if requested (subgraphs: %s)", async (subgraphs) => {
    const inner = new StateGraph(MessagesAnnotation)
      .addNode("think", () => ({ messages: [new AIMessage("inner")] }))
      .addEdge(START, "think")
      .compile();
    const compiled = new StateGraph(MessagesAnnotation)
      .addNode("say", async () => {
        await inner.invoke({ messages: [] });
        return { messages: [new AIMessage("outer")] };
      })
      .addEdge(START, "say")
      .compile();
    const config = { ...threadConfig("t"), streamMode: "messages", subgraphs } as const;
    const texts = (parts: unknown[]) =>
      parts.flat(2).flatMap((part) => (AIMessage.isInstance(part) ? [part.content] : []));
    const reference = texts(await collect(await compiled.stream({ messages: [] }, config)));
    expect(reference).toEqual(subgraphs ? ["inner", "outer"] : ["outer"]);
    const graph = fromLangGraph(compiled, { checkpointer: new Store() });
    expect(texts(await collect(graph.stream({ messages: [] }, config)))).toEqual(reference);
  });
});

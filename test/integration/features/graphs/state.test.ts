/** How each channel type applies writes, with and without a checkpointer. */
import { describe, expect, it } from "vitest";
import { removeMessage } from "../../../../src/engine/graph/state/messages-channel.ts";
import {
  Annotation,
  addMessages,
  anyValue,
  barrier,
  END,
  ephemeral,
  MemorySaver,
  MessagesAnnotation,
  messagesChannel,
  messagesStateReducer,
  Overwrite,
  REMOVE_ALL_MESSAGES,
  RemoveMessage,
  Send,
  START,
  StateGraph,
  topic,
  untracked,
} from "../../../../src/mod.ts";
import { mentioning } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import { checkpointerModes, listChannel, recordingSaver, thread } from "../helpers.ts";

describe.each(checkpointerModes)("$mode", ({ compileOptions }) => {
  it("last value: keeps the newest write and omits unwritten channels", async () => {
    const graph = new StateGraph({ name: Annotation<string>(), mood: Annotation<string>, never: Annotation<number> })
      .addNode("rename", ({ name }) => ({ name: `${name}!`, mood: "new" }))
      .addEdge(START, "rename")
      .compile(compileOptions());
    expect(await graph.invoke({ name: "Ada", mood: "old" }, thread)).toEqual({ name: "Ada!", mood: "new" });
  });

  it("last value: two writers in one superstep are an error that names both and the channel", async () => {
    const graph = new StateGraph({ name: Annotation<string>() })
      .addNode({ left: () => ({ name: "l" }), right: () => ({ name: "r" }) })
      .addEdge(START, "left")
      .addEdge(START, "right")
      .compile({ name: "two", ...compileOptions() });
    await expect(graph.invoke({}, thread)).rejects.toMatchObject({
      code: "InvalidGraph",
      message: mentioning("two", "left", "right", "name"),
    });
  });

  it("reducer: applies the input, then the writes in task path order", async () => {
    const graph = new StateGraph({ log: listChannel(), sum: Annotation<number>({ reducer: (a, b) => a + b }) })
      .addNode({ b: () => ({ log: ["b"], sum: 2 }), a: async () => ({ log: ["a"], sum: 3 }) })
      .addEdge(START, "b")
      .addEdge(START, "a")
      .compile(compileOptions());
    // Without a default the first write is the value.
    expect(await graph.invoke({ log: ["in"], sum: 1 }, thread)).toEqual({ log: ["in", "a", "b"], sum: 6 });
  });

  it("reducer: Overwrite wins over other writes in the same superstep", async () => {
    const graph = new StateGraph({ log: listChannel() })
      .addNode({ a: () => ({ log: ["a"] }), b: () => ({ log: new Overwrite(["b"]) }), c: () => ({ log: ["c"] }) })
      .addNode("after", () => ({ log: ["after"] }))
      .addEdge(START, "a")
      .addEdge(START, "b")
      .addEdge(START, "c")
      .addEdge(["a", "b", "c"], "after")
      .compile(compileOptions());
    expect(await graph.invoke({ log: ["in"] }, thread)).toEqual({ log: ["b", "after"] });
  });

  it("Overwrite is a plain write without a reducer, and is rejected by a topic", async () => {
    const spec = {
      last: Annotation<number>(),
      hidden: untracked<number>(),
      found: topic<number>({ accumulate: true }),
    };
    const graph = new StateGraph(spec)
      .addNode("set", ({ last }) => ({ last: new Overwrite(last + 1), hidden: new Overwrite(7) }))
      .addNode("replace", () => ({ found: new Overwrite([1]) }))
      .addEdge(START, "set")
      .addConditionalEdges("set", ({ found = [] }) => (found.length > 0 ? "replace" : END), ["replace", END])
      .compile({ name: "g", ...compileOptions() });
    expect(await graph.invoke({ last: new Overwrite(1) }, thread)).toMatchObject({ last: 2, hidden: 7 });
    await expect(graph.invoke({ found: 5 }, thread)).rejects.toMatchObject({
      code: "InvalidGraph",
      details: { node: "replace", channel: "found" },
    });
  });

  it("topic: collects the writes of a superstep for the next one, and drops them after it", async () => {
    const seen: unknown[] = [];
    const graph = new StateGraph({ found: topic<number>(), kept: topic<number>({ accumulate: true, unique: true }) })
      .addNode("split", () => [new Send("look", 1), new Send("look", 2), new Send("look", 1)], { ends: ["look"] })
      .addNode<number>("look", (n) => ({ found: n, kept: n }))
      .addNode("read", (state) => {
        seen.push(state);
      })
      .addEdge(START, "split")
      .addEdge("look", "read")
      .compile(compileOptions());
    expect(await graph.invoke({}, thread)).toEqual({ kept: [1, 2] });
    expect(seen).toEqual([{ found: [1, 2, 1], kept: [1, 2] }]);
  });

  it("ephemeral: is visible only in the next superstep", async () => {
    const seen: unknown[] = [];
    const record = ({ hint }: { hint?: string }) => {
      seen.push(hint);
    };
    const graph = new StateGraph({ hint: ephemeral<string>(), log: listChannel() })
      .addSequence({ write: () => ({ hint: "once" }), next: record, last: record })
      .addEdge(START, "write")
      .compile(compileOptions());
    expect(await graph.invoke({}, thread)).toEqual({ log: [] });
    expect(seen).toEqual(["once", undefined]);
  });

  it("anyValue: allows several writers in one superstep", async () => {
    const graph = new StateGraph({ verdict: anyValue<string>(), log: listChannel() })
      .addNode({ a: () => ({ verdict: "yes" }), b: () => ({ verdict: "yes" }) })
      .addNode("read", ({ verdict }) => ({ log: [verdict] }))
      .addEdge(START, "a")
      .addEdge(START, "b")
      .addEdge(["a", "b"], "read")
      .compile(compileOptions());
    expect(await graph.invoke({}, thread)).toEqual({ log: ["yes"] });
  });

  it("barrier: collects names across supersteps", async () => {
    const graph = new StateGraph({ votes: barrier(["ann", "bob"]), log: listChannel() })
      .addNode("first", () => ({ votes: "bob" }))
      .addNode("second", ({ votes }) => ({ votes: "ann", log: [`after one: ${votes}`] }))
      .addNode("count", ({ votes }) => ({ log: [`after two: ${votes}`] }))
      .addEdge(START, "first")
      .addEdge("first", "second")
      .addEdge("second", "count")
      .compile(compileOptions());
    const { log } = await graph.invoke({}, thread);
    expect(log).toEqual(["after one: bob", "after two: ann,bob"]);
  });

  it("messages: appends, replaces by ID, removes and clears", async () => {
    const userMessage = (id: string, content: string) => ({ id, role: "user", content });
    const messages = messagesChannel<{ id?: string; role: string; content: string }>();
    const seen: string[] = [];
    const record = (all: readonly { content: string }[]) => seen.push(all.map(({ content }) => content).join(" "));
    const graph = new StateGraph({ messages })
      .addSequence({
        append: () => ({ messages: [userMessage("b", "two"), { role: "user", content: "nameless" }] }),
        replace: (state) => {
          record(state.messages);
          return { messages: userMessage("a", "ONE") };
        },
        remove: (state) => {
          record(state.messages);
          return { messages: [removeMessage("b"), userMessage("c", "three")] };
        },
        clear: (state) => {
          record(state.messages);
          return { messages: [removeMessage(REMOVE_ALL_MESSAGES), userMessage("d", "new")] };
        },
      })
      .addEdge(START, "append")
      .compile(compileOptions());
    const end = await graph.invoke({ messages: [userMessage("a", "one")] }, thread);
    expect(seen).toEqual(["one two nameless", "ONE two nameless", "ONE nameless three"]);
    expect(end.messages).toEqual([userMessage("d", "new")]);
  });

  it("messages: supports the LangGraph.js helper names", async () => {
    const graph = new StateGraph(MessagesAnnotation)
      .addNode("tidy", ({ messages }) => ({
        messages: [new RemoveMessage({ id: "a" }), { role: "assistant", content: `${messages.length}` }],
      }))
      .addEdge(START, "tidy")
      .compile(compileOptions());
    const { messages } = await graph.invoke({ messages: { id: "a", role: "user", content: "hi" } }, thread);
    expect(messages).toEqual([{ role: "assistant", content: "1", id: expect.any(String) }]);
    expect(addMessages(messages, { role: "user", content: "more" })).toHaveLength(2);
    expect(messagesStateReducer).toBe(addMessages);
  });

  it("messages: assigns each message an ID by which it can be removed", async () => {
    const userMessage = (content: string) => ({ role: "user", content });
    const graph = new StateGraph(MessagesAnnotation)
      .addNode("answer", () => ({ messages: new Overwrite([userMessage("two"), userMessage("three")]) }))
      .addNode("more", () => [{ messages: userMessage("four") }, { messages: [userMessage("five")] }])
      .addNode("trim", ({ messages }) => ({ messages: messages.slice(0, -2).map(({ id }) => removeMessage(id!)) }))
      .addSequence([["last", () => ({ messages: userMessage("six") })]])
      .addEdge(START, "answer")
      .addEdge("answer", "more")
      .addEdge("more", "trim")
      .addEdge("trim", "last")
      .compile(compileOptions());
    const { messages } = await graph.invoke({ messages: userMessage("one") }, thread);
    expect(messages).toMatchObject([userMessage("four"), userMessage("five"), userMessage("six")]);
    expect(new Set(messages.map(({ id }) => id)).size).toBe(3);
  });

  it("messages: removing an unknown ID fails with graph, node, channel and index", async () => {
    const graph = new StateGraph({ messages: messagesChannel() })
      .addNode("forget", () => ({ messages: [removeMessage("nobody")] }))
      .addEdge(START, "forget")
      .compile({ name: "chat", ...compileOptions() });
    await expect(graph.invoke({}, thread)).rejects.toMatchObject({
      code: "InvalidGraph",
      details: { channel: "messages" },
      message: mentioning("chat", "forget", "messages[0]", "nobody"),
    });
  });

  it("defaults: are created per thread and visible to the first node", async () => {
    let created = 0;
    const graph = new StateGraph({ bag: Annotation<number[]>({ reducer: (_a, b) => b, default: () => [++created] }) })
      .addNode("see", ({ bag }) => ({ bag: [...bag, 0] }))
      .addEdge(START, "see")
      .compile(compileOptions());
    const first = await graph.invoke({}, { threadId: "a" });
    const second = await graph.invoke({}, { threadId: "b" });
    expect(first.bag[0]).not.toBe(second.bag[0]);
    expect([first.bag.length, second.bag.length]).toEqual([2, 2]);
  });
});

describe("persistence", () => {
  it("untracked: stays out of checkpoints and pending writes, and resets for the next run", async () => {
    const secret = "sk-never-stored";
    const { saver, recordedText } = recordingSaver();
    const seen: unknown[] = [];
    const graph = new StateGraph({ key: untracked<string>({ default: () => "none" }), log: listChannel() })
      .addNode("login", ({ key }) => {
        seen.push(key);
        return { key: secret, log: ["logged in"] };
      })
      .addNode("beside", async () => {
        // Keeps the superstep open, so that the other task's result is stored as a pending write.
        await until(() => recordedText().includes("logged in"), { what: "the finished task's writes to be stored" });
        return { log: ["beside"] };
      })
      .addNode("use", ({ key }) => {
        seen.push(key);
      })
      .addEdge(START, "login")
      .addEdge(START, "beside")
      .addEdge(["login", "beside"], "use")
      .compile({ checkpointer: saver });
    await graph.invoke({}, thread);
    await graph.invoke({}, thread);
    expect(seen).toEqual(["none", secret, "none", secret]);
    expect(recordedText()).toContain("logged in");
    expect(recordedText()).not.toContain(secret);
    expect((await graph.getState(thread))?.values).toEqual({
      key: "none",
      log: ["beside", "logged in", "beside", "logged in"],
    });
  });

  it("stores defaults in the first checkpoint, so changing them affects only new threads", async () => {
    const saver = new MemorySaver();
    const make = (tone: string) =>
      new StateGraph({ tone: Annotation<string>({ reducer: (_a, b) => b, default: () => tone }), log: listChannel() })
        .addNode("say", (state) => ({ log: [state.tone] }))
        .addEdge(START, "say")
        .compile({ checkpointer: saver });
    await make("polite").invoke({}, thread);
    expect((await make("rude").invoke({}, thread)).log).toEqual(["polite", "polite"]);
    expect((await make("rude").invoke({}, { threadId: "new" })).log).toEqual(["rude"]);
  });

  it("round-trips dates, maps, bigints, bytes, NaN and undefined", async () => {
    const value = {
      at: new Date(5),
      map: new Map([["a", new Set([1])]]),
      big: 2n ** 70n,
      bytes: Uint8Array.of(1, 2),
      not: Number.NaN,
      none: undefined,
    };
    const seen: unknown[] = [];
    const graph = new StateGraph({ value: Annotation<typeof value>() })
      .addNode("see", (state) => {
        seen.push(state.value);
      })
      .addEdge(START, "see")
      .compile({ checkpointer: new MemorySaver(), interruptBefore: ["see"] });
    await graph.invoke({ value }, thread);
    await graph.invoke(null, thread);
    expect(seen).toEqual([value]);
    expect((await graph.getState(thread))?.values).toEqual({ value });
  });
});

it("barrier: resets to its default whether or not the run pauses", async () => {
  const states: unknown[] = [];
  const graph = new StateGraph({ done: barrier(["x"], { default: () => [] }), log: listChannel() })
    .addSequence({ write: () => ({ done: "x" }), wait: () => ({}), read: ({ done }) => void states.push(done) })
    .addEdge(START, "write")
    .compile({ checkpointer: new MemorySaver() });
  await graph.invoke({}, { threadId: "whole" });
  await graph.invoke({}, { threadId: "stopped", interruptBefore: ["read"] });
  await graph.invoke(null, { threadId: "stopped" });
  expect(states).toEqual([[], []]);
});

import { expect, test } from "vitest";
import {
  type MessagesOf,
  messagesChannel,
  removeMessage,
} from "../../../../../src/engine/graph/state/messages-channel.ts";
import { Annotation, END, MemorySaver, START, StateGraph } from "../../../../../src/mod.ts";
import { isLong, replayable } from "../../../../support/seed.ts";

interface Item {
  id: number;
  text: string;
}

const padding = "x".repeat(40);

type Change = (list: Item[], random: () => number) => Item[];

/** Ways to change a list. The stored state must reflect both copies and in-place mutations. */
const changes: Record<string, Change> = {
  append: (list, random) => [...list, { id: Math.floor(random() * 1e9), text: padding }],
  push: (list, random) => {
    list.push({ id: Math.floor(random() * 1e9), text: padding });
    return list;
  },
  drop: (list, random) => list.filter((_item, index) => index !== Math.floor(random() * list.length)),
  shorten: (list) => list.slice(Math.floor(list.length / 2)),
  replace: (list, random) => list.map((item) => (random() < 0.1 ? { ...item, text: `${item.text}!` } : item)),
  swap: (list) => (list.length > 1 ? [list.at(-1)!, ...list.slice(1, -1), list[0]!] : list),
  splice: (list, random) => {
    list.splice(Math.floor(random() * list.length), 1, { id: 1, text: "in place" }, { id: 2, text: "in place" });
    return list;
  },
};
const names = Object.keys(changes);

interface TestMessage {
  id: string;
  text: string;
}

/** Returns a random messages update. Most append, and a few also mutate the list that the node received. */
function randomMessagesUpdate(given: readonly TestMessage[], n: number, random: () => number): MessagesOf<TestMessage> {
  const added = { id: `new-${n}`, text: padding };
  const old = given[Math.floor(random() * given.length)]!;
  const roll = random();
  if (roll < 0.05) (given as TestMessage[]).push({ id: `pushed-${n}`, text: "in place" });
  if (roll < 0.7) return added;
  if (roll < 0.8) return [added, { ...added, id: `more-${n}` }];
  if (roll < 0.9) return { ...old, text: `${n}` };
  return roll < 0.95 ? [removeMessage(old.id), added] : Object.assign(old, { text: `in place ${n}` });
}

async function compareWithStore(steps: number, random: () => number, before = 80): Promise<void> {
  const seen: unknown[] = [];
  const graph = new StateGraph({
    n: Annotation<number>,
    list: Annotation<Item[], { change: string }>({
      reducer: (list, { change }) => changes[change]!(list, random),
      default: () => Array.from({ length: 80 }, (_, id) => ({ id, text: padding })),
    }),
    whole: Annotation<Item[]>,
    messages: messagesChannel<TestMessage>(),
    byId: Annotation<Item[], Item | Item[]>({
      reducer: (list, update) => {
        const next = [...list];
        for (const item of [update].flat()) {
          const at = next.findIndex(({ id }) => id === item.id);
          if (at < 0) next.push(item);
          else next[at] = item;
        }
        return next;
      },
      default: () => Array.from({ length: 80 }, (_, id) => ({ id, text: padding })),
    }),
  })
    .addNode("change", (state) => {
      seen.push(structuredClone({ ...state, messages: state.messages.slice() }));
      const { whole, byId, n } = state;
      // The node mutates items of its state and returns them as updates.
      const mutated = byId[Math.floor(random() * byId.length)]!;
      mutated.text = `${n} ${random()}`;
      whole[Math.floor(random() * whole.length)]!.text = `${random()}`;
      const change = names[Math.floor(random() * names.length)]!;
      const messages = randomMessagesUpdate(state.messages, n, random);
      return {
        n: n + 1,
        list: { change },
        messages,
        whole,
        byId: random() < 0.5 ? mutated : [mutated, { id: 1_000 + n, text: padding }],
      };
    })
    .addEdge(START, "change")
    .addConditionalEdges("change", ({ n }) => (n < steps ? "change" : END), ["change", END])
    .compile({ checkpointer: new MemorySaver(), maxSteps: steps + 5 });
  const whole = Array.from({ length: 80 }, (_, id) => ({ id, text: padding }));
  const messages = Array.from({ length: before }, (_, id) => ({ id: `${id}`, text: padding }));
  const result = await graph.invoke({ n: 0, whole, messages }, { threadId: "t" });
  const stored: unknown[] = [];
  for await (const { values } of graph.getStateHistory({ threadId: "t" })) stored.unshift(values);
  expect(stored).toHaveLength(seen.length + 1);
  expect(stored.at(-1)).toEqual(result);
  seen.forEach((state, index) => {
    expect(stored[index], `state before superstep ${index}`).toEqual(state);
  });
}

test("lists stored as deltas match the state that nodes saw, including in-place mutations", async () => {
  await replayable(async (random) => {
    for (let round = 0; round < (isLong ? 15 : 6); round++)
      await compareWithStore(1 + Math.floor(random() * 120), random);
    // Repeat with long conversations.
    for (const before of isLong ? [600, 600, 600, 1_995, 5_000, 5_000, 5_000, 5_000] : [600, 1_995, 5_000])
      await compareWithStore(1 + Math.floor(random() * 20), random, before);
  });
});

test("each node gets its own snapshot of a long conversation", async () => {
  const states: { messages: readonly TestMessage[] }[] = [];
  const graph = new StateGraph({ messages: messagesChannel<TestMessage>() })
    .addNode("say", (state) => {
      states.push(state);
      if (states.length === 3) expect(state.messages).toHaveLength(5_002);
      if (states.length === 5) (state as { messages: readonly TestMessage[] }).messages = [];
      return { messages: { id: `new-${states.length}`, text: padding } };
    })
    .addEdge(START, "say")
    .addConditionalEdges("say", () => (states.length < 6 ? "say" : END), ["say", END])
    .compile({ checkpointer: new MemorySaver() });
  const messages = Array.from({ length: 5_000 }, (_, id) => ({ id: `${id}`, text: padding }));
  const result = await graph.invoke({ messages }, { threadId: "t" });
  expect(states.map((state) => state.messages.length)).toEqual([5_000, 5_001, 5_002, 5_003, 0, 5_005]);
  expect(Object.getOwnPropertyDescriptor(result, "messages")?.value).toHaveLength(5_006);
  expect((await graph.getState({ threadId: "t" }))?.values).toEqual(result);
});

test.each([
  ["the default limit", undefined, 1_024],
  ["the saver's piecesPerRead", 16, 16],
])("merges the deltas of 5,000 appends to stay within %s", async (_, piecesPerRead, maxDeltas) => {
  const saver = Object.assign(new MemorySaver(), piecesPerRead === undefined ? {} : { piecesPerRead });
  const list = Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });
  const graph = new StateGraph({ list })
    .addNode("append", ({ list: { length } }) => ({ list: [`${length} ${padding}`] }))
    .addEdge(START, "append")
    .addConditionalEdges("append", (state) => (state.list.length < 5_000 ? "append" : END), ["append", END])
    .compile({ checkpointer: saver, maxSteps: 6_000 });
  await graph.invoke({}, { threadId: "t" });
  const stored = await saver.get("t", "");
  expect((await graph.getState({ threadId: "t" }))?.values.list).toHaveLength(5_000);
  expect(stored?.checkpoint.pieces.list?.length).toBeLessThanOrEqual(maxDeltas);
});

test.each([
  ["one run", 1, 130],
  ["several runs", 10, 13],
])("no commit grows with a list that gains 13 MB in %s", async (_, runs, steps) => {
  const saver = Object.assign(new MemorySaver(), { piecesPerRead: 160 });
  const list = Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });
  const item = (index: number) => String(index).padEnd(100_000, "x");
  const graph = new StateGraph({ list })
    .addNode("append", ({ list: { length } }) => ({ list: [item(length)] }))
    .addEdge(START, "append")
    .addConditionalEdges("append", (state) => (state.list.length % steps ? "append" : END), ["append", END])
    .compile({ checkpointer: saver, maxSteps: 200 });
  for (let run = 0; run < runs; run++) await graph.invoke({}, { threadId: "t" });
  const commits = await saver.commits({ threadId: "t", afterSeq: 0, limit: 1_000 });
  const sizes = commits.map(({ checkpoint }) => (checkpoint.values.list ?? checkpoint.changes?.list)?.length ?? 0);
  expect(Math.max(...sizes)).toBeLessThan(4_500_000);
  expect(sizes.reduce((sum, size) => sum + size)).toBeLessThan(2 * 13_000_000);
  const stored = (await graph.getState({ threadId: "t" }))!.values.list;
  expect(stored.map((text, index) => text === item(index))).toEqual(Array(130).fill(true));
});

test("stores a message that a node replaced in place before an interrupt", async () => {
  const graph = new StateGraph({ messages: messagesChannel<TestMessage>() })
    .addNode("add", () => ({ messages: { id: "first", text: padding } }))
    .addNode("redact", ({ messages }) => {
      (messages as TestMessage[])[0] = { id: "0", text: "redacted" };
      return { messages: { id: "second", text: padding } };
    })
    .addNode("ask", (_, { interrupt }) => interrupt("goes on?"))
    .addEdge(START, "add")
    .addEdge("add", "redact")
    .addEdge("redact", "ask")
    .compile({ checkpointer: new MemorySaver() });
  const messages = Array.from({ length: 5_000 }, (_, id) => ({ id: `${id}`, text: padding }));
  await graph.invoke({ messages }, { threadId: "t" });
  const state = await graph.getState({ threadId: "t" });
  expect(state?.values.messages[0]?.text).toBe("redacted");
});

test("supports channels named after Object.prototype members", async () => {
  const log = Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });
  const names = ["constructor", "toString", "hasOwnProperty"];
  const graph = new StateGraph(Object.fromEntries(names.map((name) => [name, log])))
    .addNode("write", () => Object.fromEntries(names.map((name) => [name, [padding]])))
    .addEdge(START, "write")
    .compile({ checkpointer: new MemorySaver() });
  const thread = { threadId: "t" };
  for (let runs = 1; runs <= 80; runs++) await graph.invoke({}, { ...thread, runId: `r${runs}` });
  const { values } = (await graph.getState(thread))!;
  for (const name of names) expect(values[name]).toEqual(Array(80).fill(padding));
  expect(await graph.invoke({}, { ...thread, runId: "r80" })).toEqual(values);
});

test("rejects a sparse array whose extra property makes up for the missing key", async () => {
  const graph = new StateGraph({ list: Annotation<unknown[]>({ reducer: (_list, update) => update }) })
    .addNode("write", () => ({ list: Object.assign(new Array(1), { index: 0 }) }))
    .addEdge(START, "write")
    .compile({ checkpointer: new MemorySaver() });
  await expect(graph.invoke({}, { threadId: "t" })).rejects.toMatchObject({ code: "StateNotSerializable" });
});

test("stores a change from 0 to -0", async () => {
  const graph = new StateGraph({
    list: Annotation<number[], number[]>({ reducer: (_list, update) => update, default: () => Array(2_000).fill(0) }),
  })
    .addNode("write", ({ list }) => ({ list: list.with(1_000, -0) }))
    .addEdge(START, "write")
    .compile({ checkpointer: new MemorySaver() });
  await graph.invoke({}, { threadId: "t" });
  expect((await graph.getState({ threadId: "t" }))?.values.list.findIndex((n) => Object.is(n, -0))).toBe(1_000);
});

test.each(["sync", "exit"] as const)(
  "stores a subgraph's output that is mutated and passed back to it: %s",
  async (durability) => {
    const inner = new StateGraph({
      items: Annotation<Item[], Item[]>({
        reducer: (list, update) => [...list.filter(({ id }) => update.every((item) => item.id !== id)), ...update],
        default: () => [],
      }),
    })
      .addNode("keep", () => ({}))
      .addEdge(START, "keep")
      .compile({ name: "inner", checkpointer: true });
    let given: Item[] = Array.from({ length: 80 }, (_, id) => ({ id, text: padding }));
    const graph = new StateGraph({ n: Annotation<number>(), last: Annotation<string>() })
      .addNode("call", async ({ n }, context) => {
        if (given.length === 1) given[0]!.text = `changed at ${n}`;
        const { items } = await inner.invoke({ items: given }, context);
        given = [items.at(-1)!];
        return { n: n + 1, last: given[0]!.text };
      })
      .addEdge(START, "call")
      .addConditionalEdges("call", ({ n }) => (n % 10 < 3 ? "call" : END), ["call", END])
      .compile({ checkpointer: new MemorySaver() });
    const thread = { threadId: "t", durability };
    await graph.invoke({ n: 0 }, thread);
    given = [];
    expect(await graph.invoke({ n: 10 }, thread)).toEqual({ n: 13, last: "changed at 12" });
    given = [];
    expect((await graph.invoke({ n: 22 }, thread)).last).toBe("changed at 12");
  },
);

test("stores the current value of an object shared between runs, even after a serialization error", async () => {
  const shared = { times: 0 };
  const list = () => Annotation<unknown[]>({ reducer: (all, more) => [...all, ...more], default: () => [] });
  const graph = new StateGraph({ log: list() })
    .addNode("count", () => ({ log: ++shared.times === 2 ? [shared, () => "not storable"] : [shared] }))
    .addEdge(START, "count")
    .compile({ checkpointer: new MemorySaver() });
  await graph.invoke({}, { threadId: "first" });
  await expect(graph.invoke({}, { threadId: "second" })).rejects.toMatchObject({ code: "StateNotSerializable" });
  await graph.invoke({}, { threadId: "third" });
  expect((await graph.getState({ threadId: "first" }))?.values.log).toEqual([{ times: 1 }]);
  expect((await graph.getState({ threadId: "third" }))?.values.log).toEqual([{ times: 3 }]);
});

import fc from "fast-check";
import { describe, expect, test } from "vitest";
import {
  addMessages,
  isRemoval,
  type Message,
  MessagesAnnotation,
  messagesChannel,
  messagesReducer,
  REMOVE_ALL_MESSAGES,
  RemoveMessage,
  type WithId,
} from "../../../../../src/engine/graph/state/messages-channel.ts";
import { MemorySaver, START, StateGraph } from "../../../../../src/mod.ts";
import { decodeValue, encodeValue } from "../../../../../src/storage/checkpoint/codec/state-codec.ts";
import { invalidField, mentioning } from "../../../../support/error-matchers.ts";

interface Line extends WithId {
  readonly text: string;
}
const line = (text: string, id?: string): Line => (id === undefined ? { text } : { id, text });
const reduce = (current: readonly Line[], update: Parameters<typeof messagesReducer<Line>>[1]) =>
  messagesReducer<Line>(current, update);

describe("messagesReducer", () => {
  test("appends one or several, replaces in place by id, and keeps messages without an id as they are", () => {
    const first = reduce([], line("hello"));
    const second = reduce(first, [line("a", "1"), line("b", "2")]);
    const third = reduce(second, [line("A", "1"), line("again"), line("c", "3")]);
    expect(first).toEqual([{ text: "hello" }]);
    expect(third.map(({ text }) => text)).toEqual(["hello", "A", "b", "again", "c"]);
    expect(second.map(({ text }) => text)).toEqual(["hello", "a", "b"]);
  });

  test("keeps the last of two messages with the same ID in one update", () => {
    expect(reduce([], [line("a", "1"), line("b", "1")])).toEqual([line("b", "1")]);
  });

  test("removes by ID, including within one update, unless the message is added back", () => {
    const list = reduce([], [line("a", "1"), line("b", "2"), line("c", "3")]);
    expect(reduce(list, new RemoveMessage({ id: "2" }))).toEqual([line("a", "1"), line("c", "3")]);
    expect(reduce(list, [line("d", "4"), new RemoveMessage({ id: "4" })])).toEqual(list);
    expect(reduce(list, [new RemoveMessage({ id: "2" }), line("B", "2")]).map(({ text }) => text)).toEqual([
      "a",
      "B",
      "c",
    ]);
    expect(reduce(list, [RemoveMessage({ id: "1" }), RemoveMessage({ id: "1" })])).toHaveLength(2);
  });

  test("finds messages after others were removed", () => {
    const list = reduce([], [line("a", "1"), line("b", "2"), line("c", "3")]);
    const shorter = reduce(list, new RemoveMessage({ id: "1" }));
    expect(reduce(shorter, [line("C", "3")])).toEqual([line("b", "2"), line("C", "3")]);
    expect(reduce(shorter, line("new", "1")).at(-1)).toEqual(line("new", "1"));
  });

  test("REMOVE_ALL_MESSAGES also discards earlier entries of the same update", () => {
    const list = reduce([], [line("a", "1"), line("b")]);
    const all = new RemoveMessage({ id: REMOVE_ALL_MESSAGES });
    expect(reduce(list, all)).toEqual([]);
    expect(reduce(list, [line("x"), new RemoveMessage({ id: "unknown" }), all, line("c", "1")])).toEqual([
      line("c", "1"),
    ]);
  });

  test("rejects the removal of an unknown ID", () => {
    const list = reduce([], line("a", "1"));
    expect(() => reduce(list, [line("b"), new RemoveMessage({ id: "nope" })])).toThrow(
      invalidField("messages[1]", '"nope"'),
    );
  });

  test.each([
    [null, "messages[0]"],
    ["text", "messages[0]"],
    [[{ text: "a" }, 5], "messages[1]"],
    [[{ id: 5, text: "a" }], "messages[0].id"],
  ])("rejects %j at %s", (update, field) => {
    expect(() => reduce([], update as never)).toThrow(expect.objectContaining({ details: { field } }));
  });

  test("is a pure function", () => {
    const list = Object.freeze([Object.freeze(line("a", "1")), Object.freeze(line("b", "2"))]) as readonly Line[];
    const update = Object.freeze([Object.freeze(line("B", "2")), Object.freeze(line("c"))]) as readonly Line[];
    const once = reduce(list, update);
    expect(reduce(list, update)).toEqual(once);
    expect(once).toEqual([line("a", "1"), line("B", "2"), line("c")]);
  });

  test("is also exported as addMessages", () => {
    expect(addMessages).toBe(messagesReducer);
  });
});

/** A reference implementation of the reducer that shares no ID index between lists. */
function referenceReduce(
  current: readonly Line[],
  update: readonly (Line | { readonly __remove__: string })[],
): readonly Line[] {
  let next = [...current];
  for (const entry of update) {
    if (isRemoval(entry)) next = next.filter(({ id }) => id !== entry.__remove__);
    else {
      const index = entry.id === undefined ? -1 : next.findIndex(({ id }) => id === entry.id);
      if (index < 0) next.push(entry as Line);
      else next[index] = entry as Line;
    }
  }
  return next;
}

test("lists that branch from a common ancestor stay independent", () => {
  const id = fc.constantFrom("a", "b", "c", "d", "e", undefined);
  const step = fc.record({
    // Selects the earlier list to update.
    from: fc.nat(),
    update: fc.array(fc.record({ id, text: fc.string({ maxLength: 2 }) }), { maxLength: 3 }),
    remove: fc.constantFrom(undefined, "a", "b", "c"),
  });
  fc.assert(
    fc.property(fc.array(step, { maxLength: 20 }), (steps) => {
      const lists: (readonly Line[])[] = [[]];
      for (const { from, update, remove } of steps) {
        const base = lists[from % lists.length]!;
        const known = remove !== undefined && base.some((message) => message.id === remove);
        const all = known
          ? [new RemoveMessage({ id: remove }), ...update.filter((entry) => entry.id !== remove)]
          : update;
        const next = reduce(base, all as Line[]);
        expect(next).toEqual(referenceReduce(base, all as Line[]));
        lists.push(next);
      }
    }),
    { numRuns: 500 },
  );
});

test("appending to a long conversation does not rescan its IDs", () => {
  let list: readonly Line[] = reduce(
    [],
    Array.from({ length: 20_000 }, (_, index) => line(`${index}`, `id${index}`)),
  );
  let reads = 0;
  const counted = (id: string): Line => ({
    text: "new",
    get id() {
      reads++;
      return id;
    },
  });
  for (let round = 0; round < 200; round++) list = reduce(list, [counted(`new${round}`)]);
  // Rescanning on every update would take about 20,000 reads.
  expect(list).toHaveLength(20_200);
  expect(reads).toBeLessThan(2_000);
});

describe("in a graph", () => {
  test("a removal survives serialization", () => {
    const removal = new RemoveMessage({ id: "1" });
    expect(isRemoval(decodeValue(encodeValue([removal]) as Uint8Array<ArrayBuffer>) as unknown)).toBe(false);
    expect((decodeValue(encodeValue([removal])) as unknown[]).every(isRemoval)).toBe(true);
    expect(() => new RemoveMessage({} as never)).toThrow(invalidField("RemoveMessage.id"));
  });

  test("MessagesAnnotation and messagesChannel keep a conversation over runs", async () => {
    const graph = new StateGraph({ ...MessagesAnnotation.spec, notes: messagesChannel<Line>() })
      .addNode("trim", ({ messages }) =>
        messages.length > 2 ? { messages: new RemoveMessage({ id: messages[0]?.id ?? "" }) } : {},
      )
      .addNode("say", ({ messages }) => ({
        messages: [{ id: `m${messages.length}-${messages.at(-1)?.id}`, role: "assistant", content: "hm" }],
        notes: line("said"),
      }))
      .addEdge(START, "trim")
      .addEdge("trim", "say")
      .compile({ checkpointer: new MemorySaver() });
    const ask = (id: string): Message => ({ id, role: "user", content: "?" });
    await graph.invoke({ messages: ask("1") }, { threadId: "t" });
    const { messages, notes } = await graph.invoke({ messages: [ask("2")] }, { threadId: "t" });
    expect(messages.map(({ id }) => id)).toEqual(["m1-1", "2", "m2-2"]);
    expect(notes).toMatchObject([line("said"), line("said")]);
  });

  test("removing an unknown ID fails and names the graph, node and channel", async () => {
    const graph = new StateGraph(MessagesAnnotation)
      .addNode("n", () => ({ messages: new RemoveMessage({ id: "gone" }) }))
      .addEdge(START, "n")
      .compile({ name: "chat" });
    await expect(graph.invoke({})).rejects.toMatchObject({
      details: { channel: "messages" },
      message: mentioning('"chat"', '"n"', '"gone"'),
    });
  });
});

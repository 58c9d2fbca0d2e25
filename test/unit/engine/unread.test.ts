// Conversations so long that their lists are only made where they are read: nobody may be able to tell, so each graph runs a
// second time with a reducer that always makes the list.
import { isProxy } from "node:util/types";
import { expect, test } from "vitest";
import { peeked, viewMin } from "../../../src/engine/unread.ts";
import { type Message, type MessagesOf, messagesReducer, REMOVE_ALL_MESSAGES } from "../../../src/graph/messages.ts";
import {
  Annotation,
  END,
  lastMessages,
  MemorySaver,
  Overwrite,
  RemoveMessage,
  Send,
  START,
  StateGraph,
} from "../../../src/mod.ts";

type State = { messages: Message[]; other: unknown };

const said = (id: string): Message => ({ id, role: "user", content: id });
const talk = (length: number): Message[] => Array.from({ length }, (_, id) => said(`${id}`));

function graphOf(reducer: typeof messagesReducer<Message>) {
  const messages = Annotation<readonly Message[], MessagesOf<Message>>({ reducer, default: () => [] });
  return new StateGraph({ messages, other: Annotation<unknown>() })
    .addNode("first", () => ({ messages: said("first") }))
    .addEdge(START, "first");
}

type Graph = ReturnType<typeof graphOf>;

/** A node that does something with its list and adds a message, and one more step after it. */
function using(use: (messages: Message[]) => unknown) {
  return (graph: Graph) =>
    graph
      .addNode("use", ({ messages }) => ({ other: use(messages as Message[]), messages: said("used") }))
      .addNode("last", () => ({ messages: said("last") }))
      .addEdge("first", "use")
      .addEdge("use", "last");
}

const cases: readonly (readonly [string, (graph: Graph) => Pick<Graph, "compile">])[] = [
  ["a node that keeps the list that it has read", using((messages) => messages)],
  ["a node that replaces a message in place", using((messages) => messages.splice(7, 1, said("redacted")))],
  ["a node that takes the last message away in place", using((messages) => messages.pop())],
  ["a node that sets a message in place", using((messages) => Object.assign(messages, { 7: said("set") }).length)],
  ["a node that keeps its list within another value", using((messages) => ({ kept: [messages] }))],
  ["a node that reduces the list by itself", using((messages) => messagesReducer(messages, said("last")).length)],
  [
    "nodes that look at the last messages, before and after they change the list",
    (graph) =>
      graph
        .addNode("look", (state) => {
          const before = [0, 2, 1e6].map((count) => lastMessages(state, count).splice(-3));
          (state.messages as Message[]).pop();
          return { other: [before, lastMessages(state, 2)], messages: said("looked") };
        })
        .addEdge("first", "look"),
  ],
  [
    "an edge that shortens what it is shown, beside another node",
    (graph) =>
      graph
        .addNode("a", () => ({ messages: said("a") }))
        .addNode("b", () => ({ messages: said("b") }))
        .addEdge("first", "a")
        .addEdge("first", "b")
        .addConditionalEdges("a", ({ messages }) => {
          (messages as Message[]).splice(10);
          return END;
        }),
  ],
  [
    "a state that is sent on as a node's input",
    (graph) =>
      graph
        .addNode("length", (state) => ({ other: (state as State).messages.length }))
        .addConditionalEdges("first", (state) => new Send("length", state)),
  ],
  [
    "a state that is written to another channel",
    (graph) => graph.addNode("keep", (state) => ({ other: state })).addEdge("first", "keep"),
  ],
  [
    "a state that is asked about",
    (graph) =>
      graph.addNode("ask", (state, { interrupt }) => ({ other: interrupt(state) as unknown })).addEdge("first", "ask"),
  ],
  [
    "an update of which only what follows a clearing counts",
    (graph) =>
      graph
        .addNode("clear", () => {
          const wrong = { id: 5, role: "user", content: "" } as unknown as Message;
          return { messages: [wrong, new RemoveMessage({ id: REMOVE_ALL_MESSAGES }), said("last")] };
        })
        .addEdge("first", "clear"),
  ],
  [
    "what derives from a state, and is given a list of its own",
    (graph) =>
      graph
        .addNode("derive", (state) => {
          const derived = Object.create(state) as State;
          derived.messages = [];
          return { other: [derived.messages.length, state.messages.length] };
        })
        .addEdge("first", "derive"),
  ],
];

const copiedAndViewed = [600, 5_000].flatMap((length) => cases.map(([name, build]) => ({ name, build, length })));

test.each(copiedAndViewed)("$name, of $length messages", async ({ build, length }) => {
  const outcomes = [];
  for (const reducer of [
    messagesReducer<Message>,
    (...all: Parameters<typeof messagesReducer<Message>>) => messagesReducer(...all),
  ]) {
    const graph = build(graphOf(reducer)).compile({ checkpointer: new MemorySaver() });
    const messages = Array.from({ length }, (_item, index) => said(`m-${index}`));
    const result = await graph.invoke({ messages }, { threadId: "t" });
    const history = [];
    for await (const { values, next } of graph.getStateHistory({ threadId: "t" })) history.push({ values, next });
    outcomes.push(
      JSON.stringify({ result, history }, (key, value) => (key === "id" && value?.length > 10 ? "" : value)),
    );
  }
  expect(outcomes[0]).toBe(outcomes[1]);
});

test("the last messages are had without the list, and are those of their state also when more were said since", async () => {
  const states: { readonly messages: readonly Message[] }[] = [];
  const graph = graphOf(messagesReducer)
    .addNode("look", (state) => {
      states.push(state);
      expect(lastMessages(state, 2)).toEqual([said("4999"), said("first")]);
      expect(peeked(state, "messages").log).toBeDefined();
      return { messages: said("later") };
    })
    .addEdge("first", "look");
  await graph.compile().invoke({ messages: Array.from({ length: 5_000 }, (_, id) => said(`${id}`)) });
  expect(lastMessages(states[0]!, 1)).toEqual([said("first")]);
});

test("the last messages of another channel, of too few, and of what is no list", () => {
  const notes: number[] = lastMessages({ notes: [1, 2], other: "" }, 3, "notes");
  expect(notes).toEqual([1, 2]);
  expect(lastMessages({ messages: [1] }, 0)).toEqual([]);
  expect(() => lastMessages({ messages: [] }, -1)).toThrow(/^count/);
  expect(() => lastMessages({} as State, 1)).toThrow(/^state\.messages/);
  expect(() => lastMessages(null as never, 1)).toThrow(/^state/);
});

test.each([600, 5_000])(
  "a node keeps its list of %i while the edge of another one reads a longer list",
  async (length) => {
    const { promise: edgeHasRead, resolve } = Promise.withResolvers<number>();
    const graph = graphOf(messagesReducer)
      .addNode("a", async (state) => {
        const before = state.messages;
        return { other: [await edgeHasRead, state.messages === before] };
      })
      .addNode("b", () => ({ messages: said("b") }))
      .addEdge("first", "a")
      .addEdge("first", "b")
      .addConditionalEdges("b", ({ messages }) => {
        resolve(messages.length);
        return END;
      });
    const { other } = await graph.compile().invoke({ messages: talk(length) });
    expect(other).toEqual([length + 2, true]);
  },
);

test("nodes, edges and breakpoints that look at the end of the list have none made, and what they keep stays as it was", async () => {
  const kept: (readonly Message[])[] = [];
  const made: boolean[] = [];
  const look = (state: { readonly messages: readonly Message[] }) => {
    kept.push(state.messages);
    const isLast = state.messages.at(-1)?.id === "again";
    made.push(peeked(state, "messages").log === undefined);
    return isLast;
  };
  const graph = graphOf(messagesReducer)
    .addNode("look", (state) => ({ other: look(state), messages: said("looked") }))
    .addNode("again", (state) => ({ other: look(state), messages: said("again") }), { retryPolicy: { maxAttempts: 2 } })
    .addEdge("first", "look")
    .addConditionalEdges("look", (state) => (look(state) ? END : "again"))
    .compile({
      checkpointer: new MemorySaver(),
      interruptBeforeWhen: (state, next) => next[0] === "again" && look(state),
    });
  await graph.invoke({ messages: talk(viewMin) }, { threadId: "t" });
  expect(made).toEqual([false, false, false, false]);
  expect(kept.map((list) => [...list].length - viewMin)).toEqual([1, 2, 2, 2]);
});

test.each([
  ["as it is", (messages: readonly Message[]) => messages],
  ["as an overwrite", (messages: readonly Message[]) => new Overwrite(messages)],
])("callers get plain lists, also of one that a node has returned %s", async (_, returned) => {
  const graph = graphOf(messagesReducer)
    .addNode("keep", ({ messages }) => ({ other: returned(messages), messages: said("kept") }))
    .addEdge("first", "keep")
    .compile();
  expect(structuredClone(await graph.invoke({ messages: talk(viewMin) })).other).toHaveLength(viewMin + 1);
  const streamMode = ["values", "updates", "tasks", "debug"] as const;
  for await (const event of graph.stream({ messages: talk(viewMin) }, { streamMode })) structuredClone(event);
});

test.each([
  ["by a method", (messages: readonly Message[]) => messages.map(({ id }) => id)],
  ["by an index", (messages: readonly Message[]) => Array.from({ length: 500 }, (_, index) => messages[index])],
])(
  "a node that has gone through a view %s gets plain lists from then on, and its edge still views",
  async (_, read) => {
    const viewed: Record<string, boolean[]> = { node: [], edge: [] };
    const graph = graphOf(messagesReducer)
      .addNode("read", ({ messages }) => {
        read(messages);
        return { messages: said(`read-${viewed.node!.push(isProxy(messages))}`) };
      })
      .addEdge("first", "read")
      .addConditionalEdges("read", ({ messages }) => (viewed.edge!.push(isProxy(messages)) < 3 ? "read" : END));
    await graph.compile().invoke({ messages: talk(viewMin) });
    expect(viewed).toEqual({ node: [true, false, false], edge: [true, true, true] });
  },
);

test("who clones a view is told what to clone in its place", async () => {
  const run = (length: number, clone: (messages: Message[]) => Message[]) =>
    using((messages) => clone(messages).length)(graphOf(messagesReducer))
      .compile()
      .invoke({ messages: talk(length - 1) });
  expect((await run(viewMin - 1, (messages) => structuredClone(messages))).other).toBe(viewMin - 1);
  expect((await run(viewMin, (messages) => structuredClone([...messages]))).other).toBe(viewMin);
  await expect(run(viewMin, (messages) => structuredClone(messages))).rejects.toThrow(
    /node "use": .*\[\.\.\.state\.messages\]/,
  );
});

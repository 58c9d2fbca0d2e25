// Conversations so long that their lists are only made where they are read: nobody may be able to tell, so each graph runs a
// second time with a reducer that always makes the list.
import { expect, test } from "vitest";
import { peeked } from "../../../src/engine/unread.ts";
import { type Message, type MessagesOf, messagesReducer, REMOVE_ALL_MESSAGES } from "../../../src/graph/messages.ts";
import {
  Annotation,
  END,
  lastMessages,
  MemorySaver,
  RemoveMessage,
  Send,
  START,
  StateGraph,
} from "../../../src/mod.ts";

type State = { messages: Message[]; other: unknown };

const said = (id: string): Message => ({ id, role: "user", content: id });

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

test.each(cases)("%s", async (_, build) => {
  const outcomes = [];
  for (const reducer of [
    messagesReducer<Message>,
    (...all: Parameters<typeof messagesReducer<Message>>) => messagesReducer(...all),
  ]) {
    const graph = build(graphOf(reducer)).compile({ checkpointer: new MemorySaver() });
    const messages = Array.from({ length: 5_000 }, (_item, index) => said(`m-${index}`));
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

test("a node keeps its list while the edge of another one reads a longer list", async () => {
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
  const { other } = await graph.compile().invoke({ messages: Array.from({ length: 600 }, (_, id) => said(`${id}`)) });
  expect(other).toEqual([602, true]);
});

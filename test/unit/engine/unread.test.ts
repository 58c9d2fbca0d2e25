// Conversations so long that their lists are only made where they are read: nobody may be able to tell, so each graph runs a
// second time with a reducer that always makes the list.
import { isProxy } from "node:util/types";
import { expect, test } from "vitest";
import { peeked, viewMin } from "../../../src/engine/unread.ts";
import { type Message, type MessagesOf, messagesReducer, REMOVE_ALL_MESSAGES } from "../../../src/graph/messages.ts";
import {
  Annotation,
  END,
  InMemoryCache,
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
    "an edge that throws after it was shown a message, which the next try does not say",
    (graph) => {
      let tries = 0;
      return graph
        .addNode("say", () => ({ messages: said(`try-${++tries}`) }), {
          retryPolicy: { maxAttempts: 2, initialInterval: 1, retryOn: () => true },
        })
        .addNode("again", () => ({ messages: [said("try-1"), { ...said("try-2"), content: "replaced" }] }))
        .addEdge("first", "say")
        .addConditionalEdges("say", ({ messages }) => {
          if (messages.at(-1)?.id === "try-1") throw new Error("once more");
          return "again";
        });
    },
  ],
  [
    "a node that reduces the list with the message of the step before",
    using((messages) => messagesReducer(messages, said("first")).length),
  ],
  [
    "an update with one id twice",
    (graph) =>
      graph
        .addNode("twice", () => ({ messages: [said("twice"), { ...said("twice"), content: "second" }] }))
        .addEdge("first", "twice"),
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
  "a node that has gone through a view %s gets plain lists for the rest of the run, as does the edge before it",
  async (_, read) => {
    const viewed: Record<string, boolean[]> = { node: [], edge: [] };
    const graph = graphOf(messagesReducer)
      .addNode("read", ({ messages }) => {
        read(messages);
        return { messages: said(`read-${viewed.node!.push(isProxy(messages))}`) };
      })
      .addEdge("first", "read")
      .addConditionalEdges("read", ({ messages }) => (viewed.edge!.push(isProxy(messages)) < 3 ? "read" : END));
    const compiled = graph.compile();
    for (let run = 0; run < 2; run++) {
      await compiled.invoke({ messages: talk(viewMin) });
      expect([viewed.node!.splice(0), viewed.edge!.splice(0)]).toEqual(new Array(2).fill([true, false, false]));
    }
  },
);

test.each([100, 600, viewMin])(
  "a message that a node has set in place among %i is replaced by its id later",
  async (length) => {
    const graph = using((messages) => void messages.splice(7, 1, said("last")))(graphOf(messagesReducer));
    const { messages } = await graph.compile().invoke({ messages: talk(length) });
    expect(messages.flatMap(({ id }, index) => (id === "last" ? [index] : []))).toEqual([7]);
  },
);

test("a node that looks again and again at the same conversation keeps its view", async () => {
  const viewed: boolean[] = [];
  const graph = graphOf(messagesReducer)
    .addNode("poll", ({ messages }) => ({ other: viewed.push(isProxy(messages) && messages.at(-1) !== undefined) }))
    .addEdge("first", "poll")
    .addConditionalEdges("poll", () => (viewed.length < 50 ? "poll" : END));
  await graph.compile({ maxSteps: 60 }).invoke({ messages: talk(viewMin) });
  expect(viewed).toEqual(new Array(50).fill(true));
});

test.each([
  { name: "a retry policy", options: { retryPolicy: { maxAttempts: 2 } }, nodes: ["a"] },
  { name: "a time limit", options: { timeout: 60_000 }, nodes: ["a"] },
  { name: "others beside it", options: {}, nodes: ["a", "b", "c", "d"] },
])("a conversation stays on its log where a node with an edge has $name", async ({ options, nodes }) => {
  const logs = new Set<unknown>();
  const shown: unknown[] = [];
  const graph = graphOf(messagesReducer)
    .addNode("round", (state) => {
      logs.add(peeked(state, "messages").log);
      return { other: Number(state.other ?? 0) + 1 };
    })
    .addEdge("first", "round");
  for (const node of nodes) {
    graph
      .addNode(node, ({ other }) => ({ messages: said(`${node}${other}`) }), options)
      .addEdge("round", node)
      .addConditionalEdges(node, ({ messages, other }) => {
        shown.push(messages.at(-1));
        return other === 3 ? END : "round";
      });
  }
  const { messages } = await graph.compile().invoke({ messages: talk(viewMin) });
  const all = [1, 2, 3].flatMap((round) => nodes.map((node) => said(`${node}${round}`)));
  expect([messages.slice(viewMin + 1), shown]).toEqual([all, all]);
  expect([...logs].map((log) => typeof log)).toEqual(["object"]);
});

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

test("the key of a cached node is made of a view, by its function or of all of it", async () => {
  const viewed: boolean[] = [];
  const keyFunc = ([state]: readonly unknown[]) => String(viewed.push(isProxy((state as State).messages)) > 0);
  let calls = 0;
  const graph = graphOf(messagesReducer)
    .addNode("whole", () => ({ other: ++calls }), { cachePolicy: {} })
    .addNode("keyed", () => ({}), { cachePolicy: { keyFunc } })
    .addEdge("first", "keyed")
    .addEdge("keyed", "whole")
    .compile({ cache: new InMemoryCache() });
  const others = [];
  for (const length of [viewMin, viewMin, viewMin + 1])
    others.push((await graph.invoke({ messages: talk(length) })).other);
  expect({ viewed, others }).toEqual({ viewed: [true, true, true], others: [1, 1, 2] });
});

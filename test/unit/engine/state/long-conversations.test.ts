import { expect, test } from "vitest";
import type { Message } from "../../../../src/engine/graph/state/messages-channel.ts";
import { END, lastMessages, MemorySaver, MessagesAnnotation, START, StateGraph } from "../../../../src/mod.ts";

const message = (id: string): Message => ({ id, role: "user", content: id });
const conversation = (length: number): Message[] => Array.from({ length }, (_, id) => message(`${id}`));

test.each([600, 2_000, 5_000])("nodes, edges and breakpoints can clone a state of %i messages", async (length) => {
  const added: number[] = [];
  const inspect = (state: { readonly messages: readonly Message[] }) => {
    expect(Object.getOwnPropertyDescriptor(state, "messages")?.value).toBeInstanceOf(Array);
    added.push(structuredClone(state).messages.length - length);
  };
  const graph = new StateGraph(MessagesAnnotation)
    .addNode("reply", (state) => {
      inspect(state);
      return { messages: message(`${state.messages.length}`) };
    })
    .addEdge(START, "reply")
    .addConditionalEdges("reply", (state) => {
      inspect(state);
      return state.messages.length < length + 2 ? "reply" : END;
    })
    .compile({
      checkpointer: new MemorySaver(),
      interruptAfterWhen: (state) => {
        inspect(state);
        return false;
      },
    });

  await graph.invoke({ messages: conversation(length) }, { threadId: "t" });

  expect(added).toEqual([0, 1, 1, 1, 2, 2]);
  expect((await graph.getState({ threadId: "t" }))?.values.messages).toEqual(conversation(length + 2));
});

test("a message that a node assigned in place can be replaced by its ID", async () => {
  const graph = new StateGraph(MessagesAnnotation)
    .addNode("edit", ({ messages }) => {
      (messages as Message[])[7] = message("edited");
      return { messages: { ...message("edited"), content: "replaced" } };
    })
    .addEdge(START, "edit")
    .compile();

  const { messages } = await graph.invoke({ messages: conversation(100) });

  expect([messages.length, messages[7]?.content]).toEqual([100, "replaced"]);
});

test("lastMessages returns the end of any list channel", () => {
  expect(lastMessages({ messages: [1, 2, 3] }, 2)).toEqual([2, 3]);
  expect(lastMessages({ messages: [1] }, 0)).toEqual([]);
  expect(lastMessages({ notes: [1, 2], other: "" }, 3, "notes")).toEqual([1, 2]);
});

test.each([
  ["count", { messages: [] }, -1],
  ["state.messages", {}, 1],
  ["state", null, 1],
])("lastMessages rejects an invalid %s", (field, state, count) => {
  expect(() => lastMessages(state as never, count)).toThrow(
    expect.objectContaining({ code: "InvalidArgument", details: { field } }),
  );
});

test.each([false, true])(
  "the caller may change its messages once invoke has been called (saver: %s)",
  async (saves) => {
    const graph = new StateGraph(MessagesAnnotation)
      .addNode("idle", () => ({}))
      .addEdge(START, "idle")
      .compile(saves ? { checkpointer: new MemorySaver() } : {});
    const messages = conversation(2);

    const result = graph.invoke({ messages }, { threadId: "t" });
    messages.push(message("late"));

    expect((await result).messages).toEqual(conversation(2));
  },
);

/** What clients receive when a native graph retracts, repeats or overwrites messages. */
import { afterAll, beforeAll, expect, it } from "vitest";
import { interrupt, MessagesAnnotation, Overwrite, START, StateGraph } from "../../../src/mod.ts";
import { type Api, collect, isRunEnd, startCluster, subscribe, type TestCluster, userInput } from "./test-cluster.ts";

const answer = (content: string, id: string = content) => ({ id, role: "assistant", content }) as const;

const retried = new StateGraph(MessagesAnnotation)
  .addNode("answer", (_state, { streamMessage }) => {
    streamMessage({ type: "text-delta", id: "a", delta: "Wrong" });
    streamMessage({ type: "text-delta", id: "b", delta: "Hello" });
    streamMessage({ type: "retract", id: "a", delta: "" });
    streamMessage({ type: "text-delta", id: "a", delta: "Right" });
    streamMessage({ type: "text-delta", id: "b", delta: " world" });
    return { messages: [answer("Right", "a"), answer("Hello world", "b")] };
  })
  .addEdge(START, "answer")
  .compile({ name: "retried" });

const repeating = new StateGraph(MessagesAnnotation)
  .addNode("answer", ({ messages }) => {
    if (messages.at(-1)?.content === "Ask") interrupt("Continue?");
    return { messages: [...messages, answer(`Answer ${messages.length}`)] };
  })
  .addEdge(START, "answer")
  .compile({ name: "repeating" });

const overwriting = new StateGraph(MessagesAnnotation)
  .addNode("summarize", () => ({ messages: new Overwrite([answer("Summary")]) }))
  .addEdge(START, "summarize")
  .compile({ name: "overwriting" });

const input = userInput("Hi");
let cluster: TestCluster;
let api: Api;

beforeAll(async () => {
  cluster = await startCluster([retried, repeating, overwriting]);
  api = cluster.replica();
});
afterAll(() => cluster.close());

it("ends a retracted v2 message, and continues the one beside it", async () => {
  const thread = api.client().threads.stream({ assistantId: "retried", fetch: api.fetch });
  try {
    await thread.run.start({ input });
    const texts: string[] = [];
    for await (const message of thread.messages) if (texts.push(await message.text) === 3) break;
    expect(texts).toEqual(["Wrong", "Hello world", "Right"]);
  } finally {
    await thread.close();
  }
});

it.each([
  ["an input", undefined],
  ["a resume", { resume: true }],
])("does not stream the earlier messages that a node returns after %s", async (_, command) => {
  const { runs, threads } = api.client();
  const { thread_id: id } = await threads.create();
  await runs.wait(id, "repeating", { input });
  if (command) await runs.wait(id, "repeating", { input: userInput("Ask") });
  const v1 = await collect(
    runs.stream(id, "repeating", { ...(command ? { command } : { input }), streamMode: "messages-tuple" }),
  );
  expect(v1.filter(({ event }) => event === "messages").map(({ data }) => data[0].content)).toEqual(["Answer 3"]);
  const v2 = await collect(
    await subscribe(api, id),
    (event) => isRunEnd(event) && event.event_id.includes(v1[0].data.run_id),
  );
  expect(v2.flatMap(({ params }) => params.data.delta?.text ?? [])).toEqual(["Answer 1", "Answer 3"]);
});

it("converts the messages inside an overwrite", async () => {
  const { runs, threads } = api.client();
  const { thread_id: id } = await threads.create();
  const events = await collect(runs.stream(id, "overwriting", { input, streamMode: "updates" }));
  expect(events[1].data.summarize.messages).toMatchObject({ __overwrite__: [{ type: "ai", content: "Summary" }] });
  await threads.updateState(id, { values: { messages: { __overwrite__: input.messages } } });
  expect((await threads.getState(id)).values).toMatchObject(input);
});

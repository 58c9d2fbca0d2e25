/** If `authorize` names no thread, a chat ID opens only its owner's chat. */
import { expect, test } from "vitest";
import { createReactAgent, MemorySaver } from "../../../../src/mod.ts";
import type { ChatConfig } from "../../../../src/sdk/ai-sdk/chat-agent.ts";
import { chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import { scriptedModel } from "../../../../src/testing/model/scripted-model.ts";
import { api } from "./test-chat.ts";

function setUp() {
  const llm = scriptedModel(() => "Noted.");
  const agent = createReactAgent({ name: "support", llm, tools: [], checkpointer: new MemorySaver() });
  let count = 0;
  const as = (config: object | true) => {
    const handle = chatHandler(agent, { authorize: () => config as ChatConfig, onError: () => undefined });
    const call = async (path: string, init?: RequestInit) => {
      const response = await handle(new Request(api + path, init));
      return { status: response.status, text: await response.text() };
    };
    const post = (path: string, body = {}) => call(path, { method: "POST", body: JSON.stringify(body) });
    return {
      send: (text: string) =>
        post("", { id: "c1", messages: [{ id: `m${count++}`, role: "user", parts: [{ type: "text", text }] }] }),
      history: () => call("/c1/messages"),
      stream: () => call("/c1/stream"),
      stop: () => post("/c1/stop"),
    };
  };
  return { as, agent, llm };
}

test.each([
  [{ user: "ada" }, { user: "bob" }],
  [{ user: "ada" }, { user: undefined }],
  [{ caller: "ada" }, { caller: "bob" }],
  [
    { user: "ada", tenant: "acme" },
    { user: "ada", tenant: "globex" },
  ],
  [{ tenant: "acme" }, { tenant: "globex" }],
])("every route of a chat of %j refuses %j", async (owner, stranger) => {
  const { as, llm } = setUp();
  await as(owner).send("secret");
  const other = as(stranger);
  for (const answer of [await other.send("Hi"), await other.history(), await other.stream(), await other.stop()])
    expect(answer.status).toBe(403);
  expect(llm.calls).toHaveLength(1);
  expect((await as(owner).history()).text).toContain("secret");
});

test("admits only one of two users who send the first message at the same time", async () => {
  const { as } = setUp();
  const answers = await Promise.all(["ada", "bob"].map((user) => as({ user }).send("Hi")));
  expect(answers.map(({ status }) => status).sort()).toEqual([200, 403]);
});

test("a thread that was started elsewhere belongs to its first user", async () => {
  const { as, agent } = setUp();
  const messages = [{ role: "user" as const, content: "secret" }];
  for (const owner of [{}, { user: "ada" }, { user: "bob" }])
    await agent.invoke({ messages }, { threadId: "c1", ...owner });
  expect((await as({ user: "bob" }).send("Hi")).status).toBe(403);
  expect((await as({ user: "ada" }).history()).text).toContain("secret");
  expect((await as({ user: "ada" }).send("Hi")).status).toBe(200);
});

test("reading an unused chat does not take it", async () => {
  const { as } = setUp();
  await as({ user: "bob" }).history();
  expect((await as({ user: "ada" }).send("Hi")).status).toBe(200);
});

test.each([{ user: "bob", threadId: "c1" }, { user: "sam", staff: true }, true as const])(
  "%j joins another user's chat, which stays that user's",
  async (config) => {
    const { as } = setUp();
    await as({ user: "ada" }).send("secret");
    expect((await as(config).history()).text).toContain("secret");
    expect((await as(config).send("Hi")).status).toBe(200);
    expect((await as({ user: "ada" }).send("Bye")).status).toBe(200);
  },
);

/** The runs API takes text as an agent's input, as `invoke` does. */
import { ToolLoopAgent } from "ai";
import { expect, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { Agent, createRetrievalAgent, createSupervisor, keywordRetriever } from "../../../../src/mod.ts";
import type { Json } from "../../../../src/run/request/json-types.ts";
import { durable } from "../../../../src/sdk/ai-sdk/mod.ts";
import { scriptedModel } from "../../../../src/testing/mod.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";

async function startApp() {
  const prompts: string[] = [];
  const llm = scriptedModel(({ prompt }) => {
    prompts.push(JSON.stringify(prompt));
    return "Tomorrow.";
  });
  const react = Agent.builder("react").llm(llm).build();
  const retriever = keywordRetriever([{ id: "a", text: "My order ships tomorrow." }]);
  const graphs = {
    react,
    supervisor: createSupervisor({
      name: "supervisor",
      llm,
      agents: [{ graph: react.graph, description: "Answers." }],
    }),
    retrieval: createRetrievalAgent({ name: "retrieval", llm, retriever }),
    sdk: durable(new ToolLoopAgent({ model: llm }), { name: "sdk" }),
  };
  const app = createApp({ graphs, store: "memory:" });
  await app.start();
  return { app, prompts };
}

test.each(["react", "supervisor", "retrieval", "sdk"])("text is the next user message of a %s agent", async (graph) => {
  const { app, prompts } = await startApp();
  await using _ = app;
  for (const input of ["Where is my order?", "And my other order?"]) {
    const { run } = await app.runs.wait((await app.runs.submit({ graph, threadId: "t", input })).runId);
    expect(run).toMatchObject({ status: "succeeded" });
    expect(prompts.at(-1)).toContain(JSON.stringify({ type: "text", text: input }));
  }
  const { values } = await app.runs.getState({ threadId: "t" });
  const roles = ["user", "assistant", "user", "assistant"];
  expect(values).toMatchObject({ messages: roles.map((role) => ({ role, id: expect.any(String) })) });
});

test("a schedule gives an agent text", async () => {
  const { app, prompts } = await startApp();
  await using _ = app;
  await app.runs.putSchedule({ scheduleId: "daily", cron: "0 0 1 1 *", run: { graph: "react", input: "Any news?" } });
  await app.runs.runSchedule("daily");
  await until(() => prompts.join().includes("Any news?"), { what: "the scheduled run" });
  expect(prompts).toHaveLength(1);
});

test.each([[""], [7], [["Hello"]]])("the input %j is refused before a run exists", async (input) => {
  const { app } = await startApp();
  await using _ = app;
  await expect(app.runs.submit({ graph: "react", input })).rejects.toThrow(invalidField("input"));
  const schedule = { scheduleId: "daily", cron: "0 0 1 1 *", run: { graph: "react", input } };
  await expect(app.runs.putSchedule(schedule)).rejects.toThrow(invalidField("input"));
  expect((await app.runs.list({})).runs).toEqual([]);
});

test.each([
  [{ messages: [{ role: "customer", content: "Hello" }] }, "messages[0].role"],
  [{ messages: [{ role: "user", text: "Hello" }] }, "messages[0].content"],
  [{ prompt: "Hello" }, "input.prompt"],
])("every kind of agent refuses the input %j before a run exists", async (input, field) => {
  const { app } = await startApp();
  await using _ = app;
  for (const graph of Object.keys(app.graphs))
    await expect(app.runs.submit({ graph, input }), graph).rejects.toThrow(invalidField(field));
  expect((await app.runs.list({})).runs).toEqual([]);
});

test("an input may remove a message of its thread", async () => {
  const { app, prompts } = await startApp();
  await using _ = app;
  const first = { id: "first", role: "user", content: "Forget this." };
  const updates: Json[] = [[first], [{ __remove__: "first" }, { role: "user", content: "Hello" }]];
  for (const messages of updates)
    await app.runs.wait((await app.runs.submit({ graph: "react", threadId: "t", input: { messages } })).runId);
  expect(prompts.map((prompt) => prompt.includes(first.content))).toEqual([true, false]);
});

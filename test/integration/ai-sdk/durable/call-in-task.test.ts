/** Calls that are made inside another run. */
import { APICallError, generateText, streamText } from "ai";
import { expect, test, vi } from "vitest";
import { Agent, MemorySaver, workflow } from "../../../../src/mod.ts";
import { durableCall } from "../../../../src/sdk/ai-sdk/mod.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "./mock-model.ts";
import { createShop, inputSchema, prompt, threadId } from "./shop.ts";

const taskDefaults = { retryPolicy: { maxAttempts: 3, initialInterval: 1 } };

test.each([
  ["generateText", 2, "Done."],
  ["streamText", 2, "Done."],
  ["generateText", 3, "failed"],
])("a task around %s has its default attempts for %i failed requests", async (name, failures, outcome) => {
  const model = mockModel((turn) => {
    if (turn === 0) return [call("a", "pay")];
    if (model.requests.length > failures + 1) return [say("Done.")];
    throw new APICallError({ message: "Overloaded", url: "", requestBodyValues: {}, statusCode: 503 });
  });
  const execute = vi.fn(async () => "paid");
  const settings = {
    model,
    prompt,
    tools: { pay: { inputSchema, execute } },
    stopWhen: () => false,
    maxRetries: 0,
    onError() {},
  };
  const request: Wire = name === "generateText" ? generateText : streamText;
  const answer = workflow({ name: "answer", taskDefaults }, (_: null, context) =>
    context.task("answer", () =>
      durableCall(context, { id: "a" }, async (wrap) => {
        const result = await request(wrap(settings));
        for await (const part of result.stream ?? []) if (part.type === "error") throw part.error;
        return await result.text;
      }),
    ),
  );
  const { graphs } = await inApp({ answer });
  expect(await (await graphs.answer.submit(undefined as never)).result().catch(() => "failed")).toBe(outcome);
  expect([model.requests.length, execute.mock.calls.length]).toEqual([4, 1]);
});

test("a call that starts its own run refuses an id", async () => {
  const { agent, model } = createShop(String);
  await expect(agent.generate({ prompt, id: "a" })).rejects.toEqual(invalidField("id", "runId"));
  const built = Agent.builder("shop").llm(model).checkpoint(new MemorySaver()).build();
  await expect(built.invoke(prompt, { threadId, id: "a" })).rejects.toEqual(invalidField("id", "runId"));
});

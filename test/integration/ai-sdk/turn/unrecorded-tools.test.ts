/** A turn whose tools a recovery would repeat fails, and no other does. */
import * as ai from "ai";
import { expect, it } from "vitest";
import { z } from "zod";
import { durable } from "../../../../src/sdk/ai-sdk/mod.ts";
import { createUIMessageStream, streamText } from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { expectWarnings } from "../../../support/warnings.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { mockModel } from "../durable/mock-model.ts";
import { chunksOf, startApp } from "./deploy-turn.ts";

expectWarnings("is not recorded");

const prompt = "Refund order 7.";
const approved: ai.ModelMessage[] = [
  { role: "user", content: prompt },
  {
    role: "assistant",
    content: [
      { type: "tool-call", toolCallId: "c1", toolName: "refund", input: {} },
      { type: "tool-approval-request", approvalId: "a1", toolCallId: "c1" },
    ],
  },
  { role: "tool", content: [{ type: "tool-approval-response", approvalId: "a1", approved: true }] },
];

function settings(refund: object = { execute: async () => "done" }): Wire {
  const model = scriptedModel(({ prompt }) => (prompt.at(-1)!.role === "tool" ? "Refunded." : toolCall("refund", {})));
  return { model, tools: { refund: { inputSchema: z.object({}), ...refund } }, stopWhen: ai.isStepCount(3) };
}
const afterApproval = () => ({ ...settings({ needsApproval: true, execute: async () => "done" }), messages: approved });

/** Streams a call in which the provider runs a tool. A provider reports the tools of an MCP server as dynamic. */
function streamProviderTool(dynamic: boolean): Wire {
  const search = { toolCallId: "c1", toolName: "search", providerExecuted: true, dynamic };
  const model = mockModel([
    [
      { type: "tool-call", ...search, input: "{}" },
      { type: "tool-result", ...search, result: "found" },
    ],
  ] as Wire);
  const tools: Wire = { search: { type: "provider", id: "mock.search", args: {}, inputSchema: z.object({}) } };
  return ai.streamText({ model, prompt, tools: dynamic ? {} : tools });
}

async function runTurn(execute: (writer: Wire) => unknown) {
  const { answer, app } = await startApp(() =>
    ai.createUIMessageStreamResponse({
      stream: createUIMessageStream({ execute: ({ writer }) => execute(writer) as never }),
    }),
  );
  await chunksOf(answer({}, { runId: "turn" })).catch(() => []);
  return (await app.runs.wait("turn")).run;
}
const merging = (start: () => Wire) => async (writer: Wire) =>
  writer.merge(ai.toUIMessageStream({ stream: (await start()).stream }));

it.each<[string, () => Wire]>([
  ["streamText", () => ai.streamText({ ...settings(), prompt })],
  ["ToolLoopAgent", () => new ai.ToolLoopAgent(settings()).stream({ prompt } as Wire)],
  [
    "a tool that throws",
    () => ai.streamText({ ...settings({ execute: () => Promise.reject(new Error("no")) }), prompt }),
  ],
  ["a provider's call to an MCP server", () => streamProviderTool(true)],
  ["an approved tool", () => ai.streamText(afterApproval())],
  [
    "a call after a recorded one",
    async () => {
      await streamText({ model: scriptedModel(["Hi"]), prompt }).consumeStream();
      return ai.streamText({ ...settings(), prompt });
    },
  ],
])("fails for %s from ai", async (_what, start) => {
  expect(await runTurn(merging(start))).toMatchObject({
    status: "failed",
    error: { details: { reason: "replay-tool-not-recorded" } },
  });
});

it.each<[string, (writer: Wire) => unknown]>([
  ["a recorded tool", merging(() => streamText({ ...settings(), prompt }))],
  ["a recorded tool after its approval", merging(() => streamText(afterApproval()))],
  ["a provider's own tool", merging(() => streamProviderTool(false))],
  ["a browser's tool", merging(() => ai.streamText({ ...settings({}), prompt }))],
  [
    "a durable agent",
    merging(() => durable(new ai.ToolLoopAgent(settings()), { name: "inner" }).stream({ prompt } as Wire)),
  ],
  [
    "parts that the body writes",
    (writer) => {
      writer.write({ type: "start-step" });
      writer.write({ type: "tool-input-available", toolCallId: "c1", toolName: "search", input: {} });
      writer.write({ type: "tool-output-available", toolCallId: "c1", output: "found" });
      writer.write({ type: "finish-step" });
    },
  ],
])("succeeds with %s", async (_what, execute) => {
  expect(await runTurn(execute)).toMatchObject({ status: "succeeded" });
});

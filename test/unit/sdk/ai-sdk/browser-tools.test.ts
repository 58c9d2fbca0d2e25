/** A page that is set up as the guide shows sends the results of tools without `execute`, once. */
import { tool as sdkTool } from "ai";
import { describe, expect, it, vi } from "vitest";
import { z } from "zod";
import { MemorySaver, tool } from "../../../../src/mod.ts";
import { chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/model/scripted-model.ts";
import { agentKinds, commitsLate, createAgentGraph, declareDeviations } from "../../../support/agents/agent-kinds.ts";
import { TestChat } from "./test-chat.ts";

const common = { description: "A tool.", input: z.object({}) };
const tools = {
  locate: sdkTool({ description: "Runs in the browser.", inputSchema: z.object({}) }),
  look: tool({ ...common, name: "look", execute: () => "found" }),
  pay: tool({ ...common, name: "pay", approval: true, execute: () => "paid" }),
  wait: tool({ ...common, name: "wait", execute: (_input, context) => context.waitForSignal("go") }),
};

describe.each(agentKinds)("a chat with a %s agent", (kind) => {
  declareDeviations(kind, { "sends a result beside a call of wait": commitsLate });

  it.each([
    ["look", "found", false],
    ["look", "found", true],
    ["locate", "Bergen", false],
    ["pay", "paid", false],
    ["wait", "input-available", false],
  ])("sends a result beside a call of %s (%s, reloaded: %s)", async (other, outcome, isReloaded) => {
    const llm = scriptedModel([[toolCall("locate", {}, "a"), toolCall(other, {}, "b")], "Done."]);
    const graph = createAgentGraph(kind, { llm, tools, checkpointer: new MemorySaver() });
    const handler = vi.fn(chatHandler(graph, { authorize: () => true, maxWaitMs: 0 }));
    let chat = await TestChat.load(handler, { reconnects: true });
    await chat.sendMessage({ text: "Where?" });
    if (isReloaded) chat = await TestChat.load(handler, { reconnects: true });
    await chat.addToolOutput({ tool: "locate", toolCallId: "a", output: "Oslo" });
    if (other === "locate") await chat.addToolOutput({ tool: "locate", toolCallId: "b", output: "Bergen" });
    if (other === "pay") await chat.decide(true);

    const expected = ["Where?", `tool-locate: Oslo | tool-${other}: ${outcome}${other === "wait" ? "" : " | Done."}`];
    await expect.poll(async () => (await TestChat.load(handler)).transcript, { timeout: 10_000 }).toEqual(expected);
    await expect.poll(() => [chat.status, ...chat.transcript], { timeout: 10_000 }).toEqual(["ready", ...expected]);
    expect(handler.mock.calls.filter(([request]) => request.method === "POST")).toHaveLength(2);
  });
});

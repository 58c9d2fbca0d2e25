/** Checks prompts with `mistral-common`, Mistral's own request validator. No Mistral model runs. */
import { spawn } from "node:child_process";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { afterAll, describe, expect, test } from "vitest";
import { findPython } from "../../scripts/install/python.ts";
import { Agent, type LanguageModel, type MessageInput } from "../../src/mod.ts";
import { requirePackages, requireTool } from "../support/tools.ts";

const { createMistral } = await import(join(requirePackages("models"), "@ai-sdk/mistral/dist/index.js"));
const python = requireTool("models", () => findPython("models"));
const script = join(import.meta.dirname, "validate_mistral_request.py");
const validator = spawn(python, [script], { stdio: ["pipe", "pipe", "inherit"] });
const verdicts = createInterface(validator.stdout)[Symbol.asyncIterator]();
afterAll(() => void validator.kill());

/** Answers a valid request with its own body. */
const fetch: typeof globalThis.fetch = async (_url, init) => {
  validator.stdin.write(`${init?.body}\n`);
  const message: string | null = JSON.parse((await verdicts.next()).value!);
  if (message)
    return Response.json({ object: "error", message, type: "invalid", param: null, code: null }, { status: 400 });
  return Response.json({
    object: "chat.completion",
    choices: [{ index: 0, finish_reason: "stop", message: { role: "assistant", content: init?.body } }],
    usage: { prompt_tokens: 1, completion_tokens: 1, total_tokens: 2 },
  });
};
const connection = { fetch, baseURL: "http://mistral.test", apiKey: "unused" };
const providers: Record<string, (version: string) => LanguageModel> = {
  "Mistral's provider": createMistral(connection),
  "an OpenAI-compatible provider": createOpenAICompatible({ ...connection, name: "vllm" }),
};

const user: MessageInput = { role: "user", content: "Pay" };
const call = (toolCallId: string) =>
  ({ type: "tool-call", toolCallId, toolName: "pay", input: { to: "Ada" } }) as const;
const calls = (...ids: string[]): MessageInput => ({ role: "assistant", content: ids.map(call) });
const result = (toolCallId: string): MessageInput => ({
  role: "tool",
  content: [{ type: "tool-result", toolCallId, toolName: "pay", output: { type: "text", value: "receipt" } }],
});
const [first, second] = ["aaaaaaaa1", "aaaaaaaa2"];
const paid = [user, calls(first), result(first)];
const text = { type: "text", text: "One moment" } as const;
const histories: Record<string, MessageInput[]> = {
  "a tool result": paid,
  "a turn that failed after its tool": [...paid, user],
  "two failed turns": [...paid, user, user],
  "a stopped answer": [...paid, { role: "assistant", content: [text], stopped: true }, user],
  "an empty answer": [...paid, { role: "assistant", content: [] }, user],
  "a discarded approval": [user, calls(first, second), result(second), user],
  "another provider's call IDs": [user, calls("call_1"), result("call_1"), user],
  "text beside a call": [user, { role: "assistant", content: [text, call(first)] }, result(first)],
};

describe.each(Object.entries(providers))("%s", (_name, provider) => {
  test("the validator rejects a prompt that has not been adapted", async () => {
    const messages = [
      { role: "user", content: [text] },
      calls(first),
      result(first),
      { role: "user", content: [text] },
    ];
    await expect(provider("V3").doGenerate({ prompt: messages as never })).rejects.toMatchObject({ statusCode: 400 });
  });

  describe.each(["V3", "V5", "V13"])("rules %s", (version) => {
    test.each(Object.entries(histories))("the model sees the finished call after %s", async (_history, messages) => {
      const agent = Agent.builder("shop").llm(provider(version)).system("Be brief.").build();
      expect((await agent.invoke({ messages })).text).toMatch(/Ada.*receipt/);
    });
  });
});

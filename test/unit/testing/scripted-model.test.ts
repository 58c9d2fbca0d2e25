import type { LanguageModelV4CallOptions, LanguageModelV4StreamPart } from "@ai-sdk/provider";
import { describe, expect, test } from "vitest";
import { z } from "zod";
import { createReactAgent, tool } from "../../../src/mod.ts";
import { rateLimited, scriptedModel, toolCall, virtualPorts } from "../../../src/testing/mod.ts";
import { errorWith, invalidField, mentioning } from "../../support/error-matchers.ts";

const user = { role: "user", content: [{ type: "text", text: "hello" }] } as const;
const assistant = { role: "assistant", content: [{ type: "text", text: "…" }] } as const;
const callAtTurn = (turns = 0): LanguageModelV4CallOptions => ({ prompt: [user, ...Array(turns).fill(assistant)] });

async function readParts(stream: ReadableStream<LanguageModelV4StreamPart>): Promise<LanguageModelV4StreamPart[]> {
  const all: LanguageModelV4StreamPart[] = [];
  for await (const part of stream) all.push(part);
  return all;
}

describe("a scripted model", () => {
  test("answers by turn, so a repeated call gets the same response", async () => {
    const model = scriptedModel(["first", toolCall("look", { at: 1 })]);
    for (let again = 0; again < 2; again++) {
      expect(await model.doGenerate(callAtTurn(0))).toMatchObject({
        content: [{ type: "text", text: "first" }],
        finishReason: { unified: "stop" },
      });
    }
    expect(await model.doGenerate(callAtTurn(1))).toMatchObject({
      content: [{ type: "tool-call", toolCallId: "call-2.1", toolName: "look", input: '{"at":1}' }],
      finishReason: { unified: "tool-calls" },
    });
    expect(model.calls.map(({ turn, streamed }) => [turn, streamed])).toEqual([
      [0, false],
      [0, false],
      [1, false],
    ]);
  });

  test("answers by call index or from a function", async () => {
    const byCall = scriptedModel(["one", "two"], { by: "call" });
    const texts = [await byCall.doGenerate(callAtTurn()), await byCall.doGenerate(callAtTurn())].map(
      ({ content }) => content[0],
    );
    expect(texts).toMatchObject([{ text: "one" }, { text: "two" }]);
    const computed = scriptedModel(({ turn }, index) => `${turn} ${index}`);
    expect(await computed.doGenerate(callAtTurn(3))).toMatchObject({ content: [{ text: "3 0" }] });
  });

  test("throws if it has no response or an invalid option", async () => {
    const model = scriptedModel(["one"]);
    await expect(model.doGenerate(callAtTurn(1))).rejects.toMatchObject({
      message: mentioning('"scripted"', 1, '"text":"…"'),
    });
    expect(() => scriptedModel(["one"], { chunkChars: 0 })).toThrow(invalidField("chunkChars"));
    const silent = scriptedModel(() => undefined as never);
    await expect(silent.doGenerate(callAtTurn())).rejects.toThrow(errorWith("NotFound", {}, 0));
  });

  test("throws scripted errors once or on every call", async () => {
    const model = scriptedModel([
      { content: "there", errors: [rateLimited(2), new Error("broken")] },
      new Error("dead"),
    ]);
    await expect(model.doGenerate(callAtTurn())).rejects.toMatchObject({
      statusCode: 429,
      responseHeaders: { "retry-after": "2" },
    });
    await expect(model.doGenerate(callAtTurn())).rejects.toThrow("broken");
    expect(await model.doGenerate(callAtTurn())).toMatchObject({ content: [{ text: "there" }] });
    await expect(model.doGenerate(callAtTurn(1))).rejects.toThrow("dead");
    await expect(model.doGenerate(callAtTurn(1))).rejects.toThrow("dead");
  });

  test("reports usage", async () => {
    const model = scriptedModel(["a", { content: "b", usage: { outputTokens: 9 } }], { usage: { inputTokens: 5 } });
    const total = async (turn: number) => {
      const { usage } = await model.doGenerate(callAtTurn(turn));
      return [usage.inputTokens.total, usage.outputTokens.total];
    };
    expect([await total(0), await total(1)]).toEqual([
      [5, 1],
      [5, 9],
    ]);
  });

  test("streams chunks without splitting surrogate pairs", async () => {
    const model = scriptedModel(
      [
        ["🙂🙂🙂", toolCall("t", "{}")].map((item) =>
          typeof item === "string" ? ({ type: "text", text: item } as const) : item,
        ),
      ],
      { chunkChars: 2 },
    );
    const { stream } = await model.doStream(callAtTurn());
    const all = await readParts(stream);
    expect(all.map(({ type }) => type)).toEqual([
      "stream-start",
      "text-start",
      "text-delta",
      "text-delta",
      "text-end",
      "tool-input-start",
      "tool-input-delta",
      "tool-input-end",
      "tool-call",
      "finish",
    ]);
    expect(all.flatMap((part) => (part.type === "text-delta" ? [part.delta] : []))).toEqual(["🙂🙂", "🙂"]);
  });

  test("fails a stream at breaksAfter", async () => {
    const reply = { content: "0123456789", breaksAfter: { chunks: 2, error: new Error("the line is dead") } };
    const { stream } = await scriptedModel([reply], { chunkChars: 2 }).doStream(callAtTurn());
    const seen: string[] = [];
    const reading = (async () => {
      for await (const part of stream) if (part.type === "text-delta") seen.push(part.delta);
    })();
    await expect(reading).rejects.toThrow("the line is dead");
    expect(seen).toEqual(["01", "23"]);
  });

  test("aborts during a delay", async () => {
    const { clock, advance } = virtualPorts();
    const model = scriptedModel(["slow"], { delayMs: 1_000, timers: clock });
    const controller = new AbortController();
    const answer = Promise.resolve(model.doGenerate({ ...callAtTurn(), abortSignal: controller.signal }));
    answer.catch(() => undefined);
    await advance(500);
    controller.abort(new Error("enough"));
    await expect(answer).rejects.toThrow("enough");
    expect(clock.pending).toBe(0);
  });
});

test("drives an agent through a rate limit and a tool call on a virtual clock", async () => {
  const ports = virtualPorts();
  const llm = scriptedModel([{ content: [toolCall("add", { a: 2, b: 3 })], errors: [rateLimited(60)] }, "five"]);
  const add = tool({
    name: "add",
    description: "Adds",
    input: z.object({ a: z.number(), b: z.number() }),
    execute: ({ a, b }) => a + b,
  });
  const agent = createReactAgent({ name: "sums", llm, tools: [add], ports });
  const beforeMs = ports.clock.monotonicMs();
  const { messages } = await ports.settle(agent.invoke({ messages: { role: "user", content: "2 + 3?" } }));
  expect(messages.map(({ role }) => role)).toEqual(["user", "assistant", "tool", "assistant"]);
  expect(messages[2]).toMatchObject({ content: [{ toolCallId: "call-1.1", output: { type: "json", value: 5 } }] });
  expect(ports.clock.monotonicMs() - beforeMs).toBeGreaterThanOrEqual(60_000);
  expect(llm.calls).toHaveLength(3);
});

test("records a prompt that contains a file URL", async () => {
  const model = scriptedModel(["ok"]);
  const data = { type: "url", url: new URL("https://files.test/a.png") } as const;
  const call: LanguageModelV4CallOptions = {
    prompt: [{ role: "user", content: [{ type: "file", mediaType: "image/png", data }] }],
  };
  await model.doGenerate(call);
  expect(model.calls[0]?.prompt).toEqual(call.prompt);
});

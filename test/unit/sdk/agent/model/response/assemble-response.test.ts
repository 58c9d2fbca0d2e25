import type { LanguageModelV4StreamPart } from "@ai-sdk/provider";
import { expect, test } from "vitest";
import { assembleResponse } from "../../../../../../src/sdk/agent/model/response/assemble-response.ts";
import {
  toMessageChunk,
  toMessageChunks,
} from "../../../../../../src/sdk/agent/model/response/assistant-message-stream.ts";
import { mentioning } from "../../../../../support/error-matchers.ts";
import { generateResult, toolCallPart } from "../../model-helpers.ts";

const { usage } = generateResult([]);
const finish: LanguageModelV4StreamPart = { type: "finish", usage, finishReason: { unified: "stop", raw: "stop" } };

function streamOf(...parts: LanguageModelV4StreamPart[]): ReadableStream<LanguageModelV4StreamPart> {
  return new ReadableStream({
    start: (controller) => {
      for (const part of parts) controller.enqueue(part);
      controller.close();
    },
  });
}

const { signal } = new AbortController();

test("assembles interleaved deltas by ID, in the order in which the parts started", async () => {
  const seen: string[] = [];
  const onPart = ({ type }: { type: string }) => void seen.push(type);
  const parts: LanguageModelV4StreamPart[] = [
    { type: "stream-start", warnings: [] },
    { type: "reasoning-start", id: "1" },
    { type: "text-start", id: "1" },
    { type: "text-delta", id: "1", delta: "Hel" },
    { type: "reasoning-delta", id: "1", delta: "hm" },
    { type: "reasoning-end", id: "1", providerMetadata: { test: { signature: "s" } } },
    { type: "text-delta", id: "1", delta: "lo" },
    { type: "text-end", id: "1" },
    { type: "text-start", id: "2" },
    { type: "text-end", id: "2" },
    { type: "tool-input-start", id: "c", toolName: "t" },
    { type: "tool-input-delta", id: "c", delta: '{"a":1}' },
    { type: "tool-input-end", id: "c" },
    toolCallPart("c", "t", { a: 1 }) as LanguageModelV4StreamPart,
    finish,
  ];
  expect(await assembleResponse(streamOf(...parts), { signal, onPart })).toEqual({
    content: [
      { type: "reasoning", text: "hm", providerMetadata: { test: { signature: "s" } } },
      { type: "text", text: "Hello" },
      toolCallPart("c", "t", { a: 1 }),
    ],
    usage,
    finishReason: { unified: "stop", raw: "stop" },
    warnings: [],
  });
  expect(seen).toHaveLength(parts.length);
});

test("fails if the stream ends early or contains an error part", async () => {
  const text: LanguageModelV4StreamPart = { type: "text-delta", id: "1", delta: "Hel" };
  await expect(assembleResponse(streamOf(text), { signal })).rejects.toMatchObject({
    code: "Unavailable",
    details: { reason: "cut-off" },
  });
  const providerError = new Error("overloaded");
  await expect(assembleResponse(streamOf(text, { type: "error", error: providerError }), { signal })).rejects.toBe(
    providerError,
  );
  for (const error of ["overloaded", { message: "overloaded" }]) {
    await expect(assembleResponse(streamOf({ type: "error", error }), { signal })).rejects.toMatchObject({
      code: "Unavailable",
      message: mentioning("overloaded"),
    });
  }
});

test.each<[object | null, string]>([
  [null, "part"],
  [{ delta: "x" }, "part"],
  [{ type: "text-delta", id: "1" }, "text-delta.delta"],
  [{ type: "tool-input-delta", id: "1", delta: 5 }, "tool-input-delta.delta"],
  [{ type: "tool-call", toolCallId: "1", toolName: "t", input: {} }, "content[0].input"],
  [{ type: "finish", usage }, "finishReason"],
  [{ type: "finish", finishReason: { unified: "stop" } }, "usage"],
])("rejects the malformed part %j and names the field", async (part, field) => {
  const ends = (part as { type?: string } | null)?.type === "finish";
  const stream = streamOf(...([part, ...(ends ? [] : [finish])] as LanguageModelV4StreamPart[]));
  await expect(assembleResponse(stream, { signal })).rejects.toMatchObject({
    code: "Unavailable",
    message: mentioning(field),
  });
});

test("cancels a hanging stream when aborted", async () => {
  const cancelled = Promise.withResolvers<unknown>();
  const stream = new ReadableStream<LanguageModelV4StreamPart>({
    pull: () => new Promise(() => undefined),
    cancel: (reason) => cancelled.resolve(reason),
  });
  const abort = new AbortController();
  const answer = assembleResponse(stream, { signal: abort.signal });
  answer.catch(() => undefined);
  const reason = new Error("stop");
  abort.abort(reason);
  await expect(answer).rejects.toBe(reason);
  expect(await cancelled.promise).toBe(reason);
});

test("cancels an endless response at the size limit", async () => {
  let cancelled = false;
  const delta = "x".repeat(1024 * 1024);
  const stream = new ReadableStream<LanguageModelV4StreamPart>({
    pull: (controller) => controller.enqueue({ type: "text-delta", id: "1", delta }),
    cancel: () => {
      cancelled = true;
    },
  });
  await expect(assembleResponse(stream, { signal })).rejects.toMatchObject({
    code: "ResourceExhausted",
    message: mentioning(16 * 1024 * 1024),
  });
  expect(cancelled).toBe(true);
});

test("emits the same chunks for streamed and non-streamed responses", () => {
  expect(toMessageChunk({ type: "text-delta", id: "1", delta: "" }, "m")).toBeUndefined();
  expect(toMessageChunk(finish, "m")).toBeUndefined();
  expect(toMessageChunk({ type: "text-delta", id: "1", delta: "a" }, "m")).toEqual({
    type: "text-delta",
    id: "m",
    delta: "a",
  });
  expect(toMessageChunks([{ type: "text", text: "a" }, toolCallPart("c", "t", {})], "m")).toEqual([
    { type: "text-delta", id: "m", delta: "a" },
    { type: "tool-input-start", id: "m", toolCallId: "c", toolName: "t" },
    { type: "tool-input-delta", id: "m", toolCallId: "c", delta: "{}" },
  ]);
});

test("keeps the response's ID and model, which may arrive separately", async () => {
  const type = "response-metadata";
  const { response } = await assembleResponse(streamOf({ type, id: "r1" }, { type, modelId: "m" }, finish), { signal });
  expect(response).toEqual({ id: "r1", modelId: "m" });
});

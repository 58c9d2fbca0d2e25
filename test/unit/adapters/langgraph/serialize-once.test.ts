/** The shortcuts of hosted graphs give the same results as LangGraph's serializer. */
import { AIMessage, AIMessageChunk, HumanMessage } from "@langchain/core/messages";
import { expect, test } from "vitest";
import { serde } from "../../../../adapters/langgraph/codec/default-serializer.ts";
import { MessageChunkPacker } from "../../../../adapters/langgraph/hosted-graph/streaming/message-chunk-packer.ts";
import type { LangGraphChunk } from "../../../../adapters/langgraph/hosted-graph/streaming/stream-graph.ts";
import {
  messageCachingSerde,
  toSharedPlainData,
} from "../../../../adapters/langgraph/hosted-graph/values/serialized-messages.ts";
import { toPlainData } from "../../../../adapters/langgraph/hosted-graph/values/wire-values.ts";
import { unpackTokens } from "../../../../src/run/events/packed-model-tokens.ts";
import type { RunEvent } from "../../../../src/run/events/run-event.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";

test("a message is serialized again only after a change, even one made in place", async () => {
  const answer = new AIMessage({ content: "a", tool_calls: [{ name: "t", args: { n: 1 } }] });
  const messages = [new HumanMessage("é"), answer];
  const firstPlain = async () => ((await toSharedPlainData(messages)) as unknown[])[0];
  expect(await firstPlain()).toBe(await firstPlain());
  const seen = new Set<number>();
  for (const change of [
    () => Object.assign(answer, { content: "b" }),
    () => answer.tool_calls![0]!.args.n++,
    () => answer._updateId("id"),
    () => Object.assign(answer.additional_kwargs, { seen }),
    () => seen.add(1),
  ]) {
    change();
    expect(await messageCachingSerde.dumpsTyped(messages)).toEqual(await serde.dumpsTyped(messages));
    expect(await toSharedPlainData(messages)).toEqual(await toPlainData(messages));
  }
});

test("chunks are packed while only their text differs", async () => {
  const packer = new MessageChunkPacker();
  const toEvent = async (chunk: LangGraphChunk) => ({ data: encodeValue(await toPlainData(chunk)) }) as RunEvent;
  const metadata = { tags: ["a"] };
  const isPacked = async (content: string, fields = {}) => {
    const chunk: LangGraphChunk = [[], "messages", [new AIMessageChunk({ id: "m", content, ...fields }), metadata]];
    const event = await packer.pack(chunk, toEvent);
    expect(unpackTokens(event)).toEqual([await toEvent(chunk)]);
    return event.tokens !== undefined;
  };
  expect(await isPacked("first")).toBe(false);
  for (const text of ['"\\\n', "", "😀", "\ud83d"]) expect(await isPacked(text)).toBe(true);
  metadata.tags.push("b");
  expect(await isPacked("a")).toBe(false);
  expect(await isPacked("a", { id: "other" })).toBe(false);
  for (const text of ["a", "b"])
    expect(await isPacked(text, { additional_kwargs: { reasoning_content: "r" } })).toBe(false);
});

test("text deltas of protocol v2 are packed within one content block", async () => {
  const packer = new MessageChunkPacker();
  const toEvent = async (chunk: LangGraphChunk) => ({ data: encodeValue(chunk) }) as RunEvent;
  const isPacked = async (text: string, index = 0) => {
    const params = { namespace: ["model:1"], data: { index, delta: { type: "text-delta", text }, run_id: "call" } };
    const chunk = [[], "protocol-token", params] as const;
    const event = await packer.packDelta(chunk, toEvent);
    expect(unpackTokens(event)).toEqual([await toEvent(chunk)]);
    return event.tokens !== undefined;
  };
  expect(await isPacked("first")).toBe(false);
  for (const text of ['"\\\n', "", "😀"]) expect(await isPacked(text)).toBe(true);
  expect(await isPacked("a", 1)).toBe(false);
  expect(await isPacked("a".repeat(20_000), 1)).toBe(false);
});

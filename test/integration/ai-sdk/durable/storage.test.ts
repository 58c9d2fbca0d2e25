import { ToolLoopAgent, tool } from "ai";
import { expect, test } from "vitest";
import { toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "./mock-model.ts";
import { createShop, deploy, inputSchema, prompt } from "./shop.ts";
import { measureStoredBytes, trimming } from "./stored-bytes.ts";

test.each([{}, trimming])("ten times the steps write at most twelve times the bytes, with %o", async (settings) => {
  expect(await measureStoredBytes(100, settings)).toBeLessThan(12 * (await measureStoredBytes(10, settings)));
});

test("a call that brings its history stores it twice", async () => {
  const messages = Array.from({ length: 101 }, (_, at) => ({
    role: at % 2 ? "assistant" : "user",
    content: `${at}`.repeat(2_000),
  }));
  expect(await measureStoredBytes(3, {}, { messages })).toBeLessThan(2.5 * JSON.stringify(messages).length);
});

test.each([
  ["screenshots", (n: number) => Buffer.alloc(375_000, n).toString("base64")],
  ["tables", (n: number) => Array.from({ length: 800 }, (_, row) => ({ row, cell: `${n}`.padEnd(400) }))],
])("nineteen large %s fit into one call on a cluster", async (_what, create) => {
  let count = 0;
  const toModelOutput = ({ output }: Wire) => ({ type: "json" as const, value: { output } });
  const tools = { shoot: tool({ inputSchema, execute: async () => create(++count), toModelOutput }) };
  const model = mockModel((turn) => [turn < 19 ? call(`c${turn}`, "shoot") : say("Done.")]);
  const { steps, text } = await (await deploy(new ToolLoopAgent({ model, tools }), 1)).agent.generate({ prompt });
  expect([text, steps[18].toolResults[0].output]).toEqual(["Done.", create(19)]);
});

test.each([{}, { runId: "r" }])("a large result of the call %j stores its repeated values once", async (call) => {
  const page = "page ".repeat(200_000);
  const { agent } = createShop(async () => page);
  const { steps } = await agent.generate({ prompt, threadId: "t", ...call });
  const { values } = await agent.graph.getState({ threadId: "t" });
  expect([steps[0].toolResults[0].output === page, "table" in values.result]).toEqual([true, true]);
});

test("a replay has the messages that prepareStep has trimmed, copied and changed in place", async () => {
  const converse = async (execute: Wire) => {
    const model = mockModel(() => [
      model.requests.length < 5 ? call(`c${model.requests.length}`, "refund") : say("Done."),
    ]);
    const prepareStep = ({ messages, stepNumber }: Wire) => {
      const kept = [structuredClone(messages[0]), ...messages.slice(1).slice(-4)];
      kept.at(-1).providerOptions = { mock: { stepNumber } };
      return { messages: kept };
    };
    await createShop(execute, { model, prepareStep }).agent.generate({ prompt });
    return model.requests.map((request) => JSON.stringify(request.prompt));
  };
  expect(await converse(async (_: object, options: Wire) => await toolContext(options).sleep(1))).toEqual(
    await converse(async () => undefined),
  );
});

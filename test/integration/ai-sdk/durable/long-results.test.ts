/** The result of a long call is stored in parts, and no caller gets a result that its run has not stored. */
import { isStepCount, ToolLoopAgent } from "ai";
import { describe, expect, test } from "vitest";
import { AgentmaticError, MemorySaver } from "../../../../src/mod.ts";
import { toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { interceptSaver } from "../../../support/faults/intercept-saver.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "./mock-model.ts";
import { createShop, deploy, inputSchema, prompt, threadId } from "./shop.ts";

const pageOf = (id: string) => id.padEnd(1_000_000);

function createReader(pageCount: number, pauses: boolean): Wire {
  const model = mockModel((turn) => [turn < pageCount ? call(`c${turn}`, "read") : say("Done.")]);
  const execute = async (_input: object, options: Wire) => {
    if (pauses && options.toolCallId === `c${pageCount - 1}`) await toolContext(options).sleep(1);
    return pageOf(options.toolCallId);
  };
  return new ToolLoopAgent({ model, tools: { read: { inputSchema, execute } }, stopWhen: isStepCount(100) });
}

async function summarize(result: Wire): Promise<unknown> {
  const [steps, responseMessages] = [await result.steps, await result.responseMessages];
  const shorten = (_key: string, value: unknown) =>
    typeof value === "string" ? `${value.trim()} ${value.length}` : value;
  return JSON.stringify(
    [steps.map(({ stepNumber, content }: Wire) => [stepNumber, content]), responseMessages],
    shorten,
  );
}

describe.each(["generate", "stream"])("%s", (mode) => {
  test.each<readonly [number, boolean]>([[5, true], ...(mode === "generate" ? [[17, false] as const] : [])])(
    "on workers has the SDK's result after %i large steps (pause: %s), also if it is repeated",
    async (count, pauses) => {
      const expected = await summarize(await createReader(count, false)[mode]({ prompt }));
      const { agent } = await deploy(createReader(count, pauses), 1);
      for (const _call of [1, 2])
        expect(await summarize(await agent[mode]({ prompt, threadId, runId: "r" }))).toBe(expected);
      expect((await agent.generate({ prompt, threadId })).steps).toHaveLength(1);
      expect((await agent.graph.getState({ threadId })).values.stepRecords).toEqual([]);
    },
  );

  test("fails if the result cannot be stored", async () => {
    const checkpointer = interceptSaver(new MemorySaver(), (method, [batch]: Wire[], write) => {
      if (method !== "commit" || !batch[0].checkpoint?.values.result) return write();
      return Promise.reject(new AgentmaticError("StateNotSerializable", "result: is too large"));
    });
    const { agent } = createShop(() => "paid", {}, { checkpointer });
    const result = agent[mode]({ prompt, threadId });
    await expect(result.then(({ text }: Wire) => text)).rejects.toEqual(errorWith("StateNotSerializable"));
    if (mode === "stream") await expect(collect((await result).textStream)).rejects.toThrow();
  });
});

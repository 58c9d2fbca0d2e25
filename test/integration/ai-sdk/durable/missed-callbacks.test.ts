/** The callbacks of a call get every event, or the caller is told that they have not. */
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { localCallers } from "../../../../src/sdk/ai-sdk/durable/call-protocol.ts";
import { callAgent } from "../../../../src/sdk/ai-sdk/durable/caller/call-agent.ts";
import { toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "./mock-model.ts";
import { createShop, deploy, prompt, threadId } from "./shop.ts";

vi.stubEnv("AGENTMATIC_LOG", "error");

const missed = (field: string) => errorWith("FailedPrecondition", { reason: "callbacks-missed", field });
const createFailingShop = () => createShop(String, { model: mockModel(() => Promise.reject(new Error("Down"))) });

describe.each(["generate", "stream"] as const)("%s", (mode) => {
  const ask = async (agent: Wire, options: object) => await (await agent[mode]({ prompt, ...options })).text;

  test("fails if it repeats a runId whose events went to the first call", async () => {
    const [{ agent }, onStepEnd] = [createShop(String), vi.fn()];
    await ask(agent, { runId: "r", onStepEnd });
    await expect(ask(agent, { runId: "r", onStepEnd })).rejects.toEqual(missed("onStepEnd"));
    expect(onStepEnd).toHaveBeenCalledTimes(2);
  });

  test("catches up on the steps that another process has executed", async () => {
    const seen: string[] = [];
    await ask(createSharedAgent(2), {
      onToolExecutionEnd: ({ toolCall }: Wire) => seen.push(toolCall.toolCallId),
      onStepEnd: ({ text }: Wire) => seen.push(text),
    });
    expect(seen).toEqual(["a", "One", "b", "Two", "Done"]);
  });

  test("fails if another process has finished the call", async () => {
    await expect(ask(createSharedAgent(3), { onEnd: String })).rejects.toEqual(missed("onEnd"));
  });

  test("keeps its error and warns if it repeats a run that has failed", async () => {
    const [{ agent }, warnings] = [createFailingShop(), watchWarnings()];
    await expect(ask(agent, { runId: "r", onStepEnd: String })).rejects.toThrow();
    expect(warnings).toEqual([]);
    await expect(ask(agent, { runId: "r", onStepEnd: String })).rejects.toEqual(errorWith("NodeFailed"));
    expect(warnings).toEqual([expect.stringContaining("onStepEnd")]);
  });

  test.each<[string, number, (event: Wire) => boolean]>([
    ["no event", 0, () => false],
    ["one event", 1, (event) => event?.name === "onStepEnd"],
    ["every event", 1, (event) => event !== undefined],
  ])("that throws after losing %s gives %i warnings", async (_what, count, isLost) => {
    const [{ agent }, warnings] = [await deploy(createShop(String).plain, 1), watchWarnings()];
    async function* stream(input: Wire, config: Wire) {
      for await (const chunk of agent.graph.stream(input, config)) if (!isLost(chunk[1]?.event)) yield chunk;
    }
    const target: Wire = { graph: { name: "shop", stream }, location: "remote" };
    const lossy = { [mode]: (options: Wire) => callAgent(target, mode, options) };
    await expect(ask(lossy, { onStepEnd: String, budget: { tokens: 5 } })).rejects.toEqual(errorWith("BudgetExceeded"));
    expect(warnings).toHaveLength(count);
  });

  test("does not warn if it is interrupted, refused or aborted", async () => {
    const [{ agent }, warnings] = [
      createShop((_, options) => toolContext(options).interrupt("Code?")),
      watchWarnings(),
    ];
    const history = { prompt: [{ role: "assistant", content: "Hi" }] };
    const finished = createShop(String).agent;
    await ask(finished, { threadId });
    await expect(ask(finished, { threadId, onStart: String, ...history })).rejects.toThrow();
    for (const options of [{}, { unknown: 1 }, { abortSignal: AbortSignal.abort() }])
      await expect(ask(agent, { onStart: String, ...options })).rejects.toThrow();
    expect(warnings).toEqual([]);
  });
});

test("a stream fails if another process has finished it without its transform", async () => {
  const result = await createSharedAgent(3).stream({ prompt, experimental_transform: () => new TransformStream() });
  await expect(result.text).rejects.toEqual(missed("experimental_transform"));
});

/** Two waits split the call into three executions. One of them does not find the caller, as in another process. */
function createSharedAgent(foreignExecution: number): Wire {
  const get = localCallers.get.bind(localCallers);
  let executions = 0;
  const spy = vi.spyOn(localCallers, "get");
  spy.mockImplementation((id) => (++executions === foreignExecution ? undefined : get(id)));
  onTestFinished(() => spy.mockRestore());
  const model = mockModel([[say("One"), call("a", "refund")], [say("Two"), call("b", "refund")], [say("Done")]]);
  return createShop((_, options) => toolContext(options).sleep(5), { model }).agent;
}

function watchWarnings(): unknown[] {
  const warnings: unknown[] = [];
  const spy = vi.spyOn(process, "emitWarning").mockImplementation((text) => void warnings.push(text));
  onTestFinished(() => spy.mockRestore());
  return warnings;
}

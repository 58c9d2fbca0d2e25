// @isolate It replaces the global timers, which the AI SDK waits with.
/** Background runs of both kinds of agent outlast a provider's outage with the setting that the manual gives. */
import { APICallError } from "@ai-sdk/provider";
import { ToolLoopAgent } from "ai";
import { afterEach, expect, test, vi } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { Agent, MemorySaver } from "../../../src/mod.ts";
import { silentLogger } from "../../../src/ports.ts";
import { durable } from "../../../src/sdk/ai-sdk/mod.ts";
import { mockModel, say } from "./durable/mock-model.ts";

const outageMs = 8 * 60_000;
type Model = ReturnType<typeof mockModel>;
const agents = {
  builder: (model: Model, isPatient: boolean) => {
    const builder = Agent.builder("support").llm(model);
    return (isPatient ? builder.retryPolicy({ maxAttempts: 16 }) : builder).build();
  },
  "builder with maxRetries": (model: Model) => Agent.builder("support").llm(model, { maxRetries: 40 }).build(),
  durable: (model: Model, isPatient: boolean) =>
    durable(new ToolLoopAgent({ model, ...(isPatient && { maxRetries: 8 }) }), { name: "support" }),
};

afterEach(() => void vi.useRealTimers());

test.each([
  ["builder", 429, true],
  ["builder", 500, true],
  ["builder", 429, false],
  // `rateLimit.maxWaitMs` ends it after five minutes.
  ["builder with maxRetries", 429, false],
  ["durable", 429, true],
  ["durable", 500, true],
  ["durable", 429, false],
] as const)(
  "a %s agent that gets HTTP %i for eight minutes, with the setting: %s",
  async (kind, statusCode, isPatient) => {
    vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] });
    let recoversMs: number | undefined;
    const model = mockModel(() => {
      recoversMs ??= performance.now() + outageMs;
      if (performance.now() >= recoversMs) return [say("Done.")];
      throw new APICallError({ message: "Try later", url: "https://model.test", requestBodyValues: {}, statusCode });
    });
    const app = createApp({
      graphs: { support: agents[kind](model, isPatient) },
      store: new MemorySaver(),
      logger: silentLogger,
    });
    await advanceUntil(app.start());
    const submitted = app.runs.submit({ graph: "support", input: { messages: [{ role: "user", content: "Hello" }] } });
    const { run } = await advanceUntil(submitted.then(({ runId }) => app.runs.wait(runId)));
    await advanceUntil(app.close());
    expect(model.requests.length, run.error?.message).toBeGreaterThan(1);
    expect(run, run.error?.message).toMatchObject({ status: isPatient ? "succeeded" : "failed", attempt: 1 });
  },
);

async function advanceUntil<T>(promise: Promise<T>): Promise<T> {
  let isSettled = false;
  const settled = promise.finally(() => {
    isSettled = true;
  });
  while (!isSettled) await vi.advanceTimersByTimeAsync(250);
  return await settled;
}

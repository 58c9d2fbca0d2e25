import { expect, test } from "vitest";
import type { NodeContext } from "../../../../../../src/mod.ts";
import { systemPorts } from "../../../../../../src/ports.ts";
import { noSpan } from "../../../../../../src/run/telemetry/tracing/tracing-interface.ts";
import { requestModel } from "../../../../../../src/sdk/agent/model/request-model.ts";
import { AssistantMessageStream } from "../../../../../../src/sdk/agent/model/response/assistant-message-stream.ts";
import {
  checkRateLimit,
  parseRateLimitError,
  type RateLimitPolicy,
} from "../../../../../../src/sdk/agent/model/retry/provider-rate-limit.ts";
import { scriptedModel } from "../../../../../../src/testing/model/scripted-model.ts";
import { invalidField, type Mention, mentioning } from "../../../../../support/error-matchers.ts";

/** Creates a context whose timers fire immediately and advance a virtual clock. */
function createVirtualContext(options: { deadlineMs?: number; random?: number } = {}) {
  const time = { ms: 0, beats: 0 };
  const abort = new AbortController();
  const ports = {
    ...systemPorts,
    clock: { monotonicMs: () => time.ms, wallMs: () => 1_000_000 + time.ms },
    random: { next: () => options.random ?? 0 },
    timers: {
      after: (delayMs: number, run: () => void) => {
        let live = true;
        queueMicrotask(() => {
          if (!live) return;
          time.ms += delayMs;
          run();
        });
        return () => {
          live = false;
        };
      },
    },
  };
  const heartbeat = () => {
    time.beats++;
  };
  const context = { ports, signal: abort.signal, deadlineMs: options.deadlineMs, heartbeat };
  return { time, context, abort };
}

/** Calls a model that responds with the result of `run`, which receives the attempt number. */
async function callModel(
  context: ReturnType<typeof createVirtualContext>["context"],
  rateLimit: RateLimitPolicy | false,
  run: (attempt: number) => Promise<string>,
): Promise<unknown> {
  const model = scriptedModel((_call, index) => run(index + 1));
  const node = {
    ...context,
    runId: "run",
    streamsMessages: false,
    callSpan: () => noSpan,
    checkRegion() {},
  } as Partial<NodeContext> as NodeContext;
  const { message } = await requestModel(
    { model, rateLimit },
    { prompt: [] },
    new AssistantMessageStream("id", node),
    node,
  );
  return message.content;
}

const httpError = (headers: Record<string, string> = {}, statusCode = 429, responseBody = "") =>
  Object.assign(new Error("busy"), { statusCode, responseHeaders: headers, responseBody });

/** Throws one of `errors` per attempt and then succeeds. Records the time of each attempt. */
function failThenSucceed(time: { ms: number }, errors: readonly unknown[]) {
  const timesMs: number[] = [];
  const run = async (attempt: number): Promise<string> => {
    timesMs.push(time.ms);
    if (attempt <= errors.length) throw errors[attempt - 1];
    return `try ${attempt}`;
  };
  return { timesMs, run };
}

test("honours Retry-After as seconds, a date or milliseconds", async () => {
  const { time, context } = createVirtualContext();
  const date = new Date(1_000_000 + 1_000 + 4_000).toUTCString();
  const errors = [
    httpError({ "Retry-After": "1" }),
    httpError({ "retry-after": date }, 503),
    httpError({ "retry-after-ms": "250" }),
  ];
  const { timesMs, run } = failThenSucceed(time, errors);
  expect(await callModel(context, {}, run)).toEqual([{ type: "text", text: "try 4" }]);
  expect(timesMs).toEqual([0, 1_000, 5_000, 5_250]);
  // Heartbeats during the wait keep an idle timeout from firing.
  expect(time.beats).toBeGreaterThan(10);
});

test("uses capped exponential backoff with jitter if there is no valid Retry-After", async () => {
  for (const [random, expected] of [
    [0, [0, 50, 150, 350, 600]],
    [1, [0, 100, 300, 700, 1_200]],
  ] as const) {
    const { time, context } = createVirtualContext({ random });
    const { timesMs, run } = failThenSucceed(time, [
      httpError(),
      httpError({ "retry-after": "soon" }),
      httpError(),
      httpError(),
    ]);
    await callModel(context, { initialMs: 100, maxDelayMs: 500 }, run);
    expect(timesMs).toEqual(expected);
  }
});

test("fails immediately if a retry would exceed the deadline, maxWaitMs or maxTries", async () => {
  const cases: [RateLimitPolicy, number | undefined, number, Mention[]][] = [
    [{}, 4_000, 1, [429, 5_000, 4_000]],
    [{ maxWaitMs: 12_000 }, undefined, 3, [2_000]],
    [{ maxTries: 2 }, undefined, 2, [2]],
  ];
  for (const [policy, deadlineMs, attempts, mentions] of cases) {
    const { time, context } = createVirtualContext(deadlineMs === undefined ? {} : { deadlineMs });
    const error = httpError({ "retry-after": "5" });
    const { timesMs, run } = failThenSucceed(time, Array(9).fill(error));
    await expect(callModel(context, policy, run)).rejects.toMatchObject({
      code: "ResourceExhausted",
      retryAfterMs: 5_000,
      message: mentioning(...mentions),
      details: { status: 429 },
      cause: error,
    });
    expect(timesMs).toHaveLength(attempts);
  }
});

test("does not retry other errors, an exhausted quota, or with rateLimit: false", async () => {
  for (const error of [
    new Error("plain"),
    httpError({}, 401),
    httpError({}, 429, '{"code":"insufficient_quota"}'),
    "text",
  ]) {
    const { time, context } = createVirtualContext();
    await expect(callModel(context, {}, failThenSucceed(time, [error]).run)).rejects.toBe(error);
  }
  const { time, context } = createVirtualContext();
  const error = httpError();
  await expect(callModel(context, false, failThenSucceed(time, [error]).run)).rejects.toBe(error);
  expect(parseRateLimitError(httpError({}, 529), 0)).toEqual({ status: 529, retryAfterMs: 0 });
});

test("stops retrying when aborted", async () => {
  const { time, context, abort } = createVirtualContext();
  const run = async (): Promise<never> => {
    if (time.ms > 5_000) abort.abort(new Error("stop"));
    throw httpError({ "retry-after": "3" });
  };
  await expect(callModel(context, { maxTries: 100 }, run)).rejects.toThrow("busy");
  expect(time.ms).toBe(6_000);
});

test("rejects an invalid policy and names the field", () => {
  expect(() => checkRateLimit({ maxTries: 1.5 }, "rateLimit")).toThrow(invalidField("rateLimit.maxTries"));
  expect(() => checkRateLimit({ maxWaitMs: 0 }, "rateLimit")).toThrow(invalidField("rateLimit.maxWaitMs"));
  expect(() => checkRateLimit("fast" as never, "rateLimit")).toThrow(invalidField("rateLimit"));
  expect(() => checkRateLimit(false, "rateLimit")).not.toThrow();
});

/**
 * Conformance cases for every protocol and runtime. They are plain functions so that both vitest and
 * `cross-runtime-runner.ts`, on Deno and Bun, can run them.
 */
import assert from "node:assert/strict";
import { errorCodes } from "../../../src/errors.ts";
import { AsyncQueue } from "../../../src/run/events/async-queue.ts";
import type {
  Dispatch,
  ExecuteFrame,
  NewRun,
  RunEnd,
  ToCoordinator,
  ToWorker,
  WorkerEndpoint,
} from "../../../src/run/worker-protocol-types.ts";
import { until } from "../../support/wait.ts";
import { type EchoInput, echoWorker } from "./echo-worker.ts";

export type Call = (client: WorkerEndpoint) => Promise<void>;

const neverAborted: AbortSignal = new AbortController().signal;
const megabyte = 1024 * 1024;

export function newRun(input: EchoInput, fields: Partial<NewRun> = {}): NewRun {
  return {
    type: "new",
    runId: "run-1",
    threadId: "thread-1",
    graph: "echo",
    input,
    context: { correlationId: "c" },
    maxSteps: 0,
    events: [],
    ...fields,
  };
}

export function createDispatch(runId: string): Dispatch {
  return {
    type: "dispatch",
    runId,
    threadId: `thread of ${runId}`,
    attempt: 1,
    graph: { name: "echo", version: "1" },
    context: { correlationId: runId },
    events: ["values"],
  };
}

export async function collectFrames<Frame>(stream: AsyncIterable<Frame>): Promise<Frame[]> {
  const frames: Frame[] = [];
  for await (const frame of stream) frames.push(frame);
  return frames;
}

export function decodeFinalValues(end: RunEnd | ExecuteFrame | undefined): unknown {
  assert.equal(end?.type, "end");
  assert.ok(end.values);
  return JSON.parse(new TextDecoder().decode(end.values));
}

async function executeToEnd(client: WorkerEndpoint, input: EchoInput, signal = neverAborted): Promise<unknown> {
  return decodeFinalValues((await collectFrames(client.execute(newRun(input), signal))).at(-1));
}

interface Stats {
  abandoned: number;
  links: number;
  seen: number;
}

async function stats(client: WorkerEndpoint): Promise<Stats> {
  const frames = await collectFrames(client.execute(newRun({}, { graph: "stats" }), neverAborted));
  return decodeFinalValues(frames.at(-1)) as Stats;
}

/** Runs `body`, then waits until the server has seen another cancelled call. */
async function expectServerCancellation(client: WorkerEndpoint, body: () => Promise<void>): Promise<void> {
  const before = (await stats(client)).abandoned;
  await body();
  await until(async () => (await stats(client)).abandoned > before, { what: "the server to see the cancellation" });
}

function link(client: WorkerEndpoint, signal = neverAborted) {
  const out = new AsyncQueue<ToWorker>(8);
  const frames = client.link(out, signal)[Symbol.asyncIterator]();
  const next = async (): Promise<ToCoordinator | undefined> => {
    const result = await frames.next();
    return result.done ? undefined : result.value;
  };
  return { out, next, frames };
}

export const hello: ToWorker = {
  type: "hello",
  coordinatorId: "coordinator-1",
  store: echoWorker.store,
  graphs: [],
  packageVersion: "0.1.0",
};

export const cases: Readonly<Record<string, Call>> = {
  async "unary: describe"(client) {
    assert.deepEqual(await client.describe(), { worker: echoWorker, draining: false });
  },

  async "server stream: events in order, then the end"(client) {
    const frames = await collectFrames(client.execute(newRun({ text: "hi", events: 200 }), neverAborted));
    const seqs = frames.flatMap((frame) => (frame.type === "events" ? frame.events.map(({ seq }) => seq) : []));
    assert.deepEqual(
      seqs,
      Array.from({ length: 200 }, (_, n) => n + 1),
    );
    assert.deepEqual(decodeFinalValues(frames.at(-1)), { text: "hi", threadId: "thread-1" });
  },

  async "a message of 1 MiB, and one near the limit"(client) {
    for (const size of [megabyte, 15 * megabyte]) {
      const { text } = (await executeToEnd(client, { size })) as { text: string };
      assert.equal(text.length, size);
    }
    const { text } = (await executeToEnd(client, { text: "y".repeat(megabyte) })) as { text: string };
    assert.equal(text.length, megabyte);
  },

  async "an oversized message is rejected, and the connection stays usable"(client) {
    await assert.rejects(executeToEnd(client, { text: "y".repeat(19 * megabyte) }), { code: "ResourceExhausted" });
    assert.deepEqual(await executeToEnd(client, { text: "still here" }), { text: "still here", threadId: "thread-1" });
  },

  async "every error code arrives with its message, details and retry delay"(client) {
    for (const code of Object.keys(errorCodes) as (keyof typeof errorCodes)[]) {
      await assert.rejects(executeToEnd(client, { fail: code }), (error: Error & Record<string, unknown>) => {
        assert.equal(error.name, "AgentmaticError");
        assert.equal(error.code, code);
        assert.equal(error.message, "scripted failure: ünïcode – %");
        assert.equal(error.retryAfterMs, 1500);
        assert.deepEqual(error.details, { field: "input.fail", n: 1, on: true });
        assert.ok(!JSON.stringify(error).includes("secret"));
        return true;
      });
    }
  },

  async "an unexpected error arrives as Internal, without its text"(client) {
    await assert.rejects(executeToEnd(client, { crash: "state: 4711" }), (error: Error & Record<string, unknown>) => {
      assert.equal(error.code, "Internal");
      assert.doesNotMatch(error.message, /4711/);
      return true;
    });
  },

  async "invalid input is rejected with the field name"(client) {
    const run = { ...createDispatch("r"), graph: undefined } as unknown as Dispatch;
    const bad = newRun({}, { threadId: "bad\nid" });
    await assert.rejects(collectFrames(client.execute(bad, neverAborted)), {
      code: "InvalidArgument",
      message: /new_run\.thread_id/,
    });
    await assert.rejects(async () => collectFrames(client.execute(run, neverAborted)));
  },

  async "cancel: aborting the signal cancels the call on the server"(client) {
    await expectServerCancellation(client, async () => {
      const controller = new AbortController();
      const frames: ExecuteFrame[] = [];
      for await (const frame of client.execute(newRun({ events: 1, waitMs: 60_000 }), controller.signal)) {
        frames.push(frame);
        controller.abort();
      }
      assert.equal(frames.length, 1);
    });
  },

  async "cancel: breaking out of the loop cancels the call on the server"(client) {
    await expectServerCancellation(client, async () => {
      for await (const _ of client.execute(newRun({ events: 1, waitMs: 60_000 }), neverAborted)) break;
    });
  },

  async "deadline: ends unary and streaming calls"(client) {
    await expectServerCancellation(client, async () => {
      let { seen } = await stats(client);
      const deadline = new AbortController();
      const frames = collectFrames(client.execute(newRun({ waitMs: 60_000 }), deadline.signal));
      // A server drops a call that ends before its handler starts. Each call of `stats` also counts as seen.
      await until(async () => (await stats(client)).seen > ++seen, { what: "the call to arrive" });
      deadline.abort(new DOMException("The deadline has passed.", "TimeoutError"));
      assert.deepEqual(await frames, []);
    });
    const expired = AbortSignal.timeout(1);
    await until(() => expired.aborted, { what: "the deadline" });
    await assert.rejects(client.describe(expired), { code: "DeadlineExceeded" });
    const aborted = AbortSignal.abort();
    await assert.rejects(client.describe(aborted), { code: "Cancelled" });
  },

  async "link: exchanges frames in both directions"(client) {
    const { out, next, frames } = link(client);
    out.push(hello);
    assert.deepEqual(await next(), { type: "welcome", worker: echoWorker });
    assert.deepEqual(await next(), { type: "permits", seen: 0, free: echoWorker.slots });
    const beat = { type: "heartbeat", count: 1, active: 0, loopDelayMs: 5, waiting: 2 } as const;
    for (let count = 1; count <= 50; count++) {
      await out.send({ ...beat, count });
      assert.deepEqual(await next(), { ...beat, count });
    }
    out.push(createDispatch("run-9"));
    assert.deepEqual(await next(), { type: "accepted", runId: "run-9", attempt: 1 });
    assert.deepEqual(decodeFinalValues((await next()) as RunEnd), { text: "", threadId: "thread of run-9" });
    out.push({ type: "attach", runId: "other", attempt: 3, events: [] });
    assert.deepEqual(await next(), {
      type: "refusal",
      runId: "other",
      attempt: 3,
      error: { code: "NotFound", message: "run other is not here" },
    });
    out.close();
    assert.equal(await next(), undefined);
    await frames.return?.();
  },

  async "link: 2,000 concurrent frames in each direction"(client) {
    const { out, next } = link(client);
    const total = 2_000;
    const sending = (async () => {
      for (let count = 0; count < total; count++)
        await out.send({ type: "heartbeat", count, active: 0, loopDelayMs: 0, waiting: 0 });
      out.close();
    })();
    let count = 0;
    for (let frame = await next(); frame; frame = await next()) {
      assert.equal(frame.type === "heartbeat" && frame.count, count++);
    }
    assert.equal(count, total);
    await sending;
  },

  async "link: ends when its signal aborts, on both sides"(client) {
    const before = (await stats(client)).links;
    const controller = new AbortController();
    const { out, next } = link(client, controller.signal);
    out.push(hello);
    await next();
    await next();
    assert.equal((await stats(client)).links, before + 1);
    const idle = next();
    controller.abort();
    assert.equal(await idle, undefined);
    await until(async () => (await stats(client)).links === before, { what: "the server to close the link" });
    assert.ok(out.closed);
  },

  async "link: a worker error reaches the coordinator"(client) {
    const { out, next } = link(client);
    out.push({ type: "cancel", runId: "bad\u0000id" });
    await assert.rejects(next(), { code: "InvalidArgument", message: /cancel\.run_id/ });
    assert.ok(out.closed);
  },

  async "many concurrent calls"(client) {
    const texts = Array.from({ length: 100 }, (_, n) => `call ${n}`);
    const results = await Promise.all(texts.map((text) => executeToEnd(client, { text })));
    assert.deepEqual(
      results,
      texts.map((text) => ({ text, threadId: "thread-1" })),
    );
  },
};

// Interrupts each operation of a pause at each of its requests, while other processes wake runs and clean up.
import { describe, expect, test } from "vitest";
import { maxTailEntries } from "../../../../adapters/s3/history/paged-log.ts";
import type { S3Saver } from "../../../../adapters/s3/mod.ts";
import { abandonedMarkerMs } from "../../../../adapters/s3/operations/wake-runs.ts";
import { inLine } from "../../../../src/run/store/in-line.ts";
import {
  admitAndClaim,
  admitRun,
  bytes,
  claimRequest,
  commitFinalStep,
  commitStep,
  endState,
  finishOf,
  nextCommit,
  requireRun,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import {
  admitAndPause,
  consume,
  message,
  nowMs,
  pauseRun,
  readMessages,
  storeDue,
  wakeRequest,
  wakeRuns,
} from "../../../../src/testing/conformance/wait-fixtures.ts";
import { httpError, ObservedBucket } from "./observed-bucket.ts";

const ids = { threadId: "t", runId: "r" };
const farMs = nowMs * 2;

type Operation = (saver: S3Saver) => Promise<unknown>;
type Fault = "crash" | "lost response" | "delay";
const faults: readonly Fault[] = ["crash", "lost response", "delay"];

/**
 * Applies the fault to the request that follows `after` others, and runs `meanwhile` at that point. Returns false if the
 * operation makes too few requests. Only a crash may fail the operation.
 */
async function interrupt(
  bucket: ObservedBucket,
  operation: Operation,
  fault: Fault,
  after: number,
  meanwhile: () => Promise<unknown>,
): Promise<boolean> {
  let left = Number.POSITIVE_INFINITY;
  let others: Promise<unknown> | undefined;
  const saver = bucket.open(async (_, send) => {
    const position = left--;
    if (position <= 0 && fault === "crash") throw httpError(403);
    if (position !== 0) return send();
    if (fault === "lost response") await send().catch(() => {});
    others = meanwhile();
    await others;
    if (fault === "lost response") throw httpError(500);
    return send();
  });
  await saver.identity();
  left = after;
  await operation(saver).catch((thrown) => {
    if (fault !== "crash" || left >= 0) throw thrown;
  });
  await saver.close();
  await (others ?? meanwhile());
  return left < 0;
}

/** Does all that deletes markers, and no repair, which would hide a lost one. To this waker, every unused marker looks abandoned. */
async function wakeAndClean(bucket: ObservedBucket): Promise<string[]> {
  await using saver = bucket.open();
  await saver.listRuns({ statuses: ["queued", "running"], limit: 10 });
  return await wakeRuns(saver, { nowMs: Date.now() + 2 * abandonedMarkerMs });
}

/** Moves the end entries of the idle thread out of its head. */
async function fillHistory(saver: S3Saver): Promise<void> {
  const held = await admitAndClaim(saver, { threadId: "t" });
  for (let step = 0; step <= maxTailEntries; step++) await commitStep(saver, held);
  await commitFinalStep(saver, held);
}

async function failLongAgo(saver: S3Saver): Promise<void> {
  const held = await admitAndClaim(saver, ids);
  await commitStep(saver, held, { finish: finishOf(held, "failed") });
  await fillHistory(saver);
}

const sendToRun: Operation = (saver) => saver.waits.send(message("t", "a", { runId: "r" }));

/** Each scenario prepares run `r`, and returns an operation after which that run must wake exactly once. */
const scenarios: Record<string, (saver: S3Saver) => Promise<Operation>> = {
  async "a pause that holds its thread"(saver) {
    const held = await admitAndClaim(saver, ids);
    return (other) => pauseRun(other, held, { dueMs: nowMs });
  },
  async "a pause that releases its thread"(saver) {
    const held = await admitAndClaim(saver, ids);
    return (other) => pauseRun(other, held, { dueMs: nowMs, holdsThread: false });
  },
  async "a pause that has missed a message"(saver) {
    const held = await admitAndClaim(saver, ids);
    await sendToRun(saver);
    return (other) => pauseRun(other, held, { dueMs: farMs, topics: ["paid"] });
  },
  async "a message"(saver) {
    await admitAndPause(saver, { dueMs: farMs, topics: ["paid"] }, ids);
    return sendToRun;
  },
  async "a message to a run in the history"(saver) {
    await admitAndPause(saver, { topics: ["paid"], holdsThread: false }, ids);
    await fillHistory(saver);
    return sendToRun;
  },
  async "a cancellation"(saver) {
    await admitAndPause(saver, { dueMs: farMs }, ids);
    const record = await requireRun(saver, "r");
    return (other) => storeDue(other, record, true);
  },
  async "a retry of a run in the history"(saver) {
    await failLongAgo(saver);
    const record = await requireRun(saver, "r");
    return (other) => storeDue(other, record);
  },
  async "a wake-up"(saver) {
    await admitAndPause(saver, { dueMs: nowMs }, ids);
    return (other) => wakeRuns(other);
  },
  async "a wake-up of a run in the history"(saver) {
    await admitAndPause(saver, { dueMs: nowMs, holdsThread: false }, ids);
    await fillHistory(saver);
    return (other) => wakeRuns(other);
  },
};

describe.each(faults)("with a %s at any request", (fault) => {
  test.each(Object.entries(scenarios))("%s leaves a run that wakes once and can be recovered", async (_, prepare) => {
    let after = 0;
    for (let isInterrupted = true; isInterrupted; after++) {
      const bucket = await ObservedBucket.create();
      const operation = await prepare(bucket.open());
      isInterrupted = await interrupt(bucket, operation, fault, after, () => wakeAndClean(bucket));
      await wakeAndClean(bucket);
      const saver = bucket.open();
      if (fault === "crash" && (await requireRun(saver, "r")).state.attempt === 1) {
        // The operation had no effect, so its caller repeats it.
        expect((await requireRun(saver, "r")).state.pause?.dueMs ?? farMs).toBe(farMs);
        await operation(saver);
        await wakeAndClean(bucket);
      }
      const queued = await saver.listRuns({ statuses: ["queued"], limit: 10 });
      const attempts = queued.map(({ spec, state }) => [spec.runId, state.attempt]);
      expect(attempts, `after ${after} requests`).toEqual([["r", 2]]);
      await wakeRuns(saver, { nowMs: farMs });
      expect(await bucket.keys("due/"), `after ${after} requests`).toEqual([]);
    }
    expect(after).toBeGreaterThan(3);
  });

  const large = (key: string) => message("t", key, { data: bytes(`secret-${key}`.padEnd(10_000, ".")) });
  const readKeys = async (saver: S3Saver) => (await saver.waits.readMail("t")).messages.map(({ key }) => key);

  test.each(["send", "consume", "erase"] as const)("%s loses no message in a page", async (kind) => {
    let after = 0;
    for (let isInterrupted = true; isInterrupted; after++) {
      const bucket = await ObservedBucket.create();
      const saver = bucket.open();
      const held = await admitAndClaim(saver, ids);
      for (const key of ["a", "b", "c"]) await saver.waits.send(large(key));
      const operations: Record<typeof kind, Operation> = {
        send: (other) => other.waits.send(large("d")),
        consume: (other) => consume(other, { ...held }, [{ key: "a" }]),
        erase: (other) => other.waits.replaceMessage("t", "a", null),
      };
      isInterrupted = await interrupt(bucket, operations[kind], fault, after, async () => {
        await saver.waits.replaceMessage("t", "b", null);
        await saver.repair({ limit: 10 });
      });
      if (fault === "crash" && (kind !== "consume" || !(await saver.head("t")))) await operations[kind](saver);
      expect(await readKeys(bucket.open()), `after ${after} requests`).toEqual(
        kind === "send" ? ["a", "c", "d"] : ["c"],
      );
      await saver.close();
      expect(bucket.contains("secret-b"), `after ${after} requests`).toBe(false);
      if (kind === "erase") expect(bucket.contains("secret-a"), `after ${after} requests`).toBe(false);
    }
    expect(after).toBeGreaterThan(3);
  });
});

test("a waker leaves a young marker to its writer, and reports it as due", async () => {
  const bucket = await ObservedBucket.create();
  const held = await admitAndClaim(bucket.open(), ids);
  const results: unknown[] = [];
  const writer = bucket.open(async ({ name, key }, send) => {
    if (name === "PutObject" && key === "heads/t")
      results.push(await bucket.open().waits.wake(wakeRequest({ nowMs: Date.now() })));
    return send();
  });
  await pauseRun(writer, held, { dueMs: nowMs });
  expect(results).toEqual([{ runs: [], nextDueMs: nowMs }]);
  expect(await wakeRuns(bucket.open())).toEqual(["r"]);
});

test("a listing keeps the live marker of a run that is being woken", async () => {
  const bucket = await ObservedBucket.create();
  await admitAndPause(bucket.open(), { dueMs: nowMs }, ids);
  const listQueued = async () => {
    await using saver = bucket.open();
    return await saver.listRuns({ statuses: ["queued"], limit: 10 });
  };
  const waker = bucket.open(async ({ name, key }, send) => {
    if (name === "PutObject" && key === "heads/t") await listQueued();
    return send();
  });
  await wakeRuns(waker);
  expect(await listQueued()).toMatchObject([{ spec: ids }]);
});

test("a waker's late deletion does not hit the marker of a later pause with the same due time", async () => {
  const bucket = await ObservedBucket.create();
  const saver = bucket.open();
  await admitAndPause(saver, { dueMs: nowMs }, ids);
  const slow = bucket.open(async ({ name }, send) => {
    if (name === "DeleteObject")
      await pauseRun(saver, toHeldClaim(await saver.claim(claimRequest(await requireRun(saver, "r")))), {
        dueMs: nowMs,
      });
    return send();
  });
  expect([await wakeRuns(slow), await wakeRuns(saver)]).toEqual([["r"], ["r"]]);
});

test("a late deletion of the markers from before a pause does not unlist a run that is back in its line", async () => {
  const bucket = await ObservedBucket.create();
  const saver = bucket.open();
  const enterLine = async () => {
    const { state } = await requireRun(saver, "r");
    await saver.updateRun("r", { ...state, revision: state.revision + 1, coordinator: inLine });
  };
  await admitRun(saver, ids);
  await enterLine();
  const held = toHeldClaim(await saver.claim(claimRequest(await requireRun(saver, "r"))));
  const slow = bucket.open(async ({ name }, send) => {
    if (name.startsWith("Delete")) await wakeRuns(saver).then(enterLine);
    return send();
  });
  await pauseRun(slow, held, { dueMs: nowMs });
  await slow.close();
  expect(await saver.listRuns({ statuses: ["queued"], limit: 10 })).toMatchObject([{ state: { attempt: 2 } }]);
});

test("a read never returns the state that a retry replaced before the read began", async () => {
  const bucket = await ObservedBucket.create();
  const saver = bucket.open();
  await failLongAgo(saver);
  await storeDue(saver, await requireRun(saver, "r"));
  await wakeRuns(saver);
  await saver.updateRun("r", endState(await requireRun(saver, "r"), "cancelled"));
  let filling: Promise<void> | undefined;
  const reader = bucket.open(async ({ key }, send) => {
    if (key === "heads/t") filling ??= fillHistory(saver);
    await filling;
    return send();
  });
  expect((await requireRun(reader, "r")).state.status).toBe("cancelled");
});

test("a final commit that is fenced out as it fills the head leaves no outcome behind", async () => {
  const bucket = await ObservedBucket.create();
  const [owner, other] = [bucket.open(), bucket.open()];
  const held = await admitAndClaim(owner, ids);
  for (let step = 1; step < maxTailEntries; step++) await commitStep(owner, held);
  await other.updateRun("r", endState(await requireRun(other, "r"), "cancelled"));
  expect(await owner.commit([{ ...nextCommit(held), finish: finishOf(held) }])).toMatchObject([{ ok: false }]);
  await fillHistory(other);
  expect((await requireRun(bucket.open(), "r")).state.status).toBe("cancelled");
});

test("an unreadable thread does not keep other runs from waking, and stays due", async () => {
  const bucket = await ObservedBucket.create();
  await admitAndPause(bucket.open(), { dueMs: 0 }, ids);
  const { runId } = await admitAndPause(bucket.open(), { dueMs: nowMs });
  const waker = bucket.open(({ key }, send) => (key === "heads/t" ? Promise.reject(httpError(403)) : send()));
  expect(await wakeRuns(waker, { limit: 1 })).toEqual([runId]);
  await expect(wakeRuns(waker)).rejects.toMatchObject({ code: "PermissionDenied" });
  expect(await wakeRuns(bucket.open())).toEqual(["r"]);
});

test("expiry removes a thread's first message, wherever its sender has crashed", async () => {
  const first = message("t", "a", { data: bytes("secret".padEnd(10_000, ".")) });
  const send: Operation = (saver) => saver.waits.send(first);
  for (let after = 0, isInterrupted = true; isInterrupted; after++) {
    const bucket = await ObservedBucket.create();
    const expire = () => bucket.open().expire({ beforeMs: farMs, limit: 10 });
    isInterrupted = await interrupt(bucket, send, "crash", after, expire);
    expect(bucket.contains("secret"), `after ${after} requests`).toBe(false);
  }
});

test("pruning and repair keep the pages of messages, and a deletion removes them with the due markers", async () => {
  const bucket = await ObservedBucket.create();
  const saver = bucket.open();
  const keys = Array.from({ length: 100 }, (_, index) => `m${index}`);
  for (const key of keys) await saver.waits.send(message("t", key));
  await admitAndPause(saver, { dueMs: farMs, holdsThread: false }, ids);
  await fillHistory(saver);
  await saver.prune({ threadId: "t", keepLast: 1 });
  await saver.repair({ limit: 10 });
  expect(await readMessages(bucket.open(), "t")).toEqual(keys);
  await saver.deleteThread("t");
  expect([await bucket.keys("data/"), await bucket.keys("due/")]).toEqual([[], []]);
});

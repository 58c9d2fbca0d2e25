/** Feeds the durability checker fabricated violations to prove that it detects each kind. */
import { expect, test } from "vitest";
import type { RunEvent } from "../../../src/run/events/run-event.ts";
import type { RunRecord } from "../../../src/run/run-record.ts";
import { encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { checkDurability, cleanVerdict, type Evidence, type StoredTrail } from "./support/durability-checker.ts";
import type { ExecutionLogEntry, NodeStart } from "./support/execution-log.ts";
import { expectRetractions } from "./support/stream-assertions.ts";

let clock = 0;

function start(exec: string, step: number, epoch: number, seen: readonly string[] = []): NodeStart {
  const location = { pid: 1, runId: "r", threadId: "t", taskId: `r.${step}|n`, node: "n", step, attempt: epoch, epoch };
  return { at: "start", t: ++clock, exec, seen, ...location };
}

function startAndEnd(...args: Parameters<typeof start>): ExecutionLogEntry[] {
  const line = start(...args);
  return [line, { at: "end", t: ++clock, exec: line.exec }];
}

/** Builds a checkpoint chain in which the nth execution is committed under the nth epoch. */
function chain(execs: readonly string[], epochs: readonly number[] = execs.map(() => 1)): StoredTrail[] {
  const input = { checkpointId: "r.0", parentId: null, step: 0, seq: 1, epoch: 1, trail: [] };
  const steps = execs.map((_, n) => ({
    checkpointId: `r.${n + 1}`,
    parentId: `r.${n}`,
    step: n + 1,
    seq: n + 2,
    epoch: epochs[n]!,
    trail: execs.slice(0, n + 1).map((exec, at) => ({ taskId: `r.${at}|n`, exec })),
  }));
  return [input, ...steps];
}

function evidence(
  executionLog: readonly ExecutionLogEntry[],
  checkpoints: readonly StoredTrail[],
  status = "succeeded",
): Evidence {
  const record = { state: { status } } as RunRecord;
  return { accepted: ["r"], executionLog, stored: [{ runId: "r", record, checkpoints }] };
}

const cleanLog = [...startAndEnd("a", 0, 1), ...startAndEnd("b", 1, 1, ["a"])];

test("accepts a fault-free run and a repeated in-flight task", () => {
  expect(checkDurability(evidence(cleanLog, chain(["a", "b"])))).toMatchObject({
    ...cleanVerdict(1),
    repeatedInFlight: 0,
    staleStarts: 0,
  });
  const again = [...startAndEnd("a", 0, 1), start("x", 1, 1, ["a"]), ...startAndEnd("b", 1, 2, ["a"])];
  expect(checkDurability(evidence(again, chain(["a", "b"], [1, 2])))).toMatchObject({
    ...cleanVerdict(1),
    repeatedInFlight: 1,
  });
});

test.each([
  ["an unfinished run", { lost: 1, finished: 0 }, evidence(cleanLog, chain(["a", "b"]), "running")],
  ["a run missing from the store", { lost: 1, finished: 0 }, { ...evidence(cleanLog, []), stored: [] }],
  [
    "a finished task rerun in a later attempt",
    { finishedTasksRerun: 1 },
    evidence([...cleanLog, start("x", 0, 2)], chain(["a", "b"])),
  ],
  [
    "a finished task rerun in the same attempt",
    { finishedTasksRerun: 1 },
    evidence([...cleanLog, start("x", 0, 1)], chain(["a", "b"])),
  ],
  [
    "a superstep committed by two owners",
    { committedTwice: 1, vanished: 1 },
    evidence([...cleanLog, ...startAndEnd("x", 0, 2), start("y", 1, 2, ["x"])], chain(["a", "b"])),
  ],
  [
    "a checkpoint that a zombie replaced",
    { committedTwice: 1, vanished: 2 },
    evidence(
      [...cleanLog, ...startAndEnd("x", 1, 2, ["a"]), ...startAndEnd("c", 2, 2, ["a", "x"])],
      chain(["a", "x", "c"], [1, 2, 2]).map((checkpoint) =>
        checkpoint.step === 2 ? { ...checkpoint, trail: chain(["a", "b"]).at(-1)!.trail } : checkpoint,
      ),
    ),
  ],
  ["a task twice in the state", { committedTwice: 1 }, evidence(cleanLog, [checkpointWithDuplicate()])],
  [
    "a task rerun after its pending writes were stored",
    { finishedTasksRerun: 1 },
    {
      ...evidence(
        [...startAndEnd("x", 0, 1), ...startAndEnd("a", 0, 2), ...startAndEnd("b", 1, 2, ["a"])],
        chain(["a", "b"], [2, 2]),
      ),
      storedTasks: [{ taskId: "r.0|n", exec: "x" }],
    },
  ],
  [
    "an attempt with two owners",
    { violations: ["run r, attempt 1: process 1 under epoch 1 and process 2 under epoch 1"] },
    evidence(
      [...startAndEnd("a", 0, 1), ...startAndEnd("b", 1, 1, ["a"]).map((line) => ({ ...line, pid: 2 }))],
      chain(["a", "b"]),
    ),
  ],
  ["a missing step", { committedTwice: 1 }, evidence(cleanLog, chain(["a", "b"]).toSpliced(1, 1))],
  ["an execution missing from the log", { unlogged: 1 }, evidence(startAndEnd("a", 0, 1), chain(["a", "b"]))],
  [
    "an old owner's late start",
    { staleStarts: 1 },
    evidence([...startAndEnd("b", 1, 2), start("x", 1, 1)], chain(["a", "b"])),
  ],
  [
    "an effect repeated with a different idempotency key",
    { effectsTwice: 1, effectsDeduplicated: 1 },
    evidenceWithEffects("k", "k", "l"),
  ],
  ["an execution without a record", { violations: ["run q was executed and not stored"] }, evidenceWithUnknownRun()],
])("detects %s", (_what, expected, input) => {
  expect(checkDurability(input)).toMatchObject(expected);
});

function checkpointWithDuplicate(): StoredTrail {
  const last = chain(["a", "b"]).at(-1)!;
  return { ...last, trail: [...last.trail, last.trail[0]!] };
}

function evidenceWithEffects(...keys: readonly string[]): Evidence {
  const calls = keys.map((key) => ({ at: "effect", t: 0, key, what: "r: pay" }) as const);
  return evidence([...cleanLog, ...calls], chain(["a", "b"]));
}

function evidenceWithUnknownRun(): Evidence {
  return evidence([...cleanLog, { ...start("x", 0, 1), runId: "q" }], chain(["a", "b"]));
}

test("requires a lost attempt's events to be retracted unless their step was committed", () => {
  const location = { runId: "r", ns: "", node: "", taskId: "" };
  const event = (kind: RunEvent["kind"], attempt: number, seq: number, value: unknown): RunEvent => {
    return { ...location, kind, attempt, epoch: attempt, seq, data: encodeValue(value) };
  };
  const [begun, committed] = [event("custom", 1, 0, { begin: 1 }), event("values", 1, 2, {})];
  const [again, next] = [event("custom", 2, 0, { begin: 1 }), event("custom", 2, 0, { begin: 2 })];
  expect(() => expectRetractions("r", [begun, again])).toThrow(/attempt 2.*attempt 1/);
  expectRetractions("r", [begun, event("retract", 1, 0, { attempt: 1 }), again]);
  expectRetractions("r", [begun, committed, next]);
});

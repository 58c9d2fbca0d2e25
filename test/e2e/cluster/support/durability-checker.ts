/**
 * Compares the execution log with the store's contents and counts violations of the durability guarantee. Graph state
 * lists the executions that wrote to it, so the checks do not rely on the store's unique keys.
 */

import { isTerminal, type RunRecord } from "../../../../src/run/run-record.ts";
import { decodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { decodeChannel } from "../../../../src/storage/checkpoint/format/decode-channel-values.ts";
import type { Saver, StoredCheckpoint } from "../../../../src/storage/checkpoint/saver.ts";
import type { Effect, ExecutionLogEntry, ExecutionMark, NodeStart } from "./execution-log.ts";

/** A stored run and its checkpoints, in commit order. */
export interface StoredRun {
  readonly runId: string;
  /** Undefined if the run was not found. */
  readonly record: RunRecord | undefined;
  readonly checkpoints: readonly StoredTrail[];
}

export interface StoredTrail {
  readonly checkpointId: string;
  readonly parentId: string | null;
  readonly step: number;
  readonly seq: number;
  readonly epoch: number;
  readonly trail: readonly ExecutionMark[];
}

export interface Evidence {
  /** Ids of the runs whose admission was acknowledged. */
  readonly accepted: readonly string[];
  readonly executionLog: readonly ExecutionLogEntry[];
  readonly stored: readonly StoredRun[];
  /** Executions whose writes were already stored when their process was killed or frozen. See `readStoredTasks`. */
  readonly storedTasks?: readonly ExecutionMark[];
}

export interface Verdict {
  readonly accepted: number;
  /** Accepted runs that reached a terminal status. */
  readonly finished: number;
  readonly succeeded: number;
  /** Accepted runs that are unfinished or missing from the store. */
  readonly lost: number;
  /** Tasks and supersteps that were committed more than once. */
  readonly committedTwice: number;
  /** Tasks that started again after their result was stored, in the same or a later epoch. */
  readonly finishedTasksRerun: number;
  /** Executions seen as committed that are missing in the final state, or in a later checkpoint. */
  readonly vanished: number;
  /** Executions in the final state whose start or end is missing from the execution log. */
  readonly unlogged: number;
  /** Starts under an outdated epoch, by a process that was frozen between the fence check and the start (P5). */
  readonly staleStarts: number;
  /** Starts of a task that was in flight at a fault, which is allowed. */
  readonly repeatedInFlight: number;
  /** Side effects that were applied twice because they used two different idempotency keys. */
  readonly effectsTwice: number;
  /** Repeated side effects that were deduplicated by their idempotency key. */
  readonly effectsDeduplicated: number;
  /** Descriptions of the first few violations, for the failure message. */
  readonly violations: readonly string[];
}

const maxViolations = 20;

/** Returns the expected verdict when all runs succeed without violations. */
export function cleanVerdict(
  accepted: number,
): Omit<Verdict, "staleStarts" | "repeatedInFlight" | "effectsDeduplicated"> {
  const twice = { committedTwice: 0, finishedTasksRerun: 0, effectsTwice: 0 };
  const none = { lost: 0, ...twice, vanished: 0, unlogged: 0, violations: [] };
  return { accepted, finished: accepted, succeeded: accepted, ...none };
}

export function checkDurability({ accepted, executionLog, stored, storedTasks = [] }: Evidence): Verdict {
  const tally = new Tally();
  const ended = new Set(executionLog.flatMap((line) => (line.at === "end" ? [line.exec] : [])));
  const starts = Map.groupBy(
    executionLog.filter((line) => line.at === "start"),
    ({ runId }) => runId,
  );
  const byId = new Map(stored.map((run) => [run.runId, run]));
  let finished = 0;
  let succeeded = 0;
  for (const runId of accepted) {
    const status = byId.get(runId)?.record?.state.status;
    if (status !== undefined && isTerminal(status)) finished++;
    else tally.report(`run ${runId} is lost: ${status ?? "not in the store"}`);
    if (status === "succeeded") succeeded++;
  }
  for (const run of stored) {
    const runStarts = starts.get(run.runId) ?? [];
    checkRun(run, runStarts, ended, tally);
    checkAttempts(run.runId, runStarts, tally);
    checkStoredTasks(runStarts, storedTasks, tally);
  }
  for (const runId of starts.keys()) if (!byId.has(runId)) tally.report(`run ${runId} was executed and not stored`);
  checkEffects(
    executionLog.filter((line) => line.at === "effect"),
    tally,
  );
  const lost = accepted.length - finished;
  return { accepted: accepted.length, finished, succeeded, lost, ...tally.counts, violations: tally.violations };
}

class Tally {
  readonly counts = {
    committedTwice: 0,
    finishedTasksRerun: 0,
    vanished: 0,
    unlogged: 0,
    staleStarts: 0,
    repeatedInFlight: 0,
    effectsTwice: 0,
    effectsDeduplicated: 0,
  };
  readonly violations: string[] = [];

  add(what: keyof Tally["counts"], detail?: string): void {
    this.counts[what]++;
    if (detail) this.report(`${what}: ${detail}`);
  }

  report(text: string): void {
    if (this.violations.length < maxViolations) this.violations.push(text);
  }
}

function checkRun(run: StoredRun, starts: readonly NodeStart[], ended: ReadonlySet<string>, tally: Tally): void {
  const byExec = new Map(starts.map((start) => [start.exec, start]));
  const newest = run.checkpoints.at(-1);
  const final = newest ? marksOfRun(run, newest) : [];
  const marks = run.checkpoints.flatMap((checkpoint) => marksOfRun(run, checkpoint));
  checkCommits(byExec, marks, final, tally);
  checkHistory(run, tally);
  const stored = new Map(final.map(({ taskId, exec }) => [taskId, exec]));
  for (const { exec, taskId } of final) {
    if (!byExec.has(exec) || !ended.has(exec)) tally.add("unlogged", `${exec} of task ${taskId}`);
  }
  for (const [taskId, group] of Map.groupBy(starts, (start) => start.taskId)) {
    const winner = byExec.get(stored.get(taskId) ?? "");
    const sorted = [...group].sort((a, b) => a.t - b.t);
    let epoch = 0;
    for (const start of sorted) {
      const text = `task ${taskId} began as ${start.exec} under epoch ${start.epoch}`;
      if (start.epoch < epoch) tally.add("staleStarts");
      epoch = Math.max(epoch, start.epoch);
      if (!winner || start === winner) continue;
      // The winning execution was stored under its own epoch, so before any newer claim.
      if (start.epoch >= winner.epoch)
        tally.add("finishedTasksRerun", `${text}, stored as ${winner.exec} under ${winner.epoch}`);
      else tally.add("repeatedInFlight");
    }
  }
}

/** Checks that each attempt ran in one process and under one epoch. */
function checkAttempts(runId: string, starts: readonly NodeStart[], tally: Tally): void {
  for (const [attempt, group] of Map.groupBy(starts, (start) => start.attempt)) {
    const owners = new Set(group.map(({ epoch, pid }) => `process ${pid} under epoch ${epoch}`));
    if (owners.size > 1) tally.report(`run ${runId}, attempt ${attempt}: ${[...owners].join(" and ")}`);
  }
}

/**
 * Checks that a new owner does not rerun the stored tasks of an unfinished superstep. The state cannot reveal this,
 * because the second execution would replace the first.
 */
function checkStoredTasks(starts: readonly NodeStart[], storedTasks: readonly ExecutionMark[], tally: Tally): void {
  const execs = new Set(storedTasks.map(({ exec }) => exec));
  for (const stored of starts.filter(({ exec }) => execs.has(exec))) {
    for (const { exec, taskId, epoch } of starts) {
      if (taskId !== stored.taskId || epoch <= stored.epoch) continue;
      tally.add("finishedTasksRerun", `task ${taskId} as ${exec} under ${epoch}, found stored as ${stored.exec}`);
    }
  }
}

/** Models a receiver that deduplicates by key: an effect sent with two keys is applied twice. */
function checkEffects(calls: readonly Effect[], tally: Tally): void {
  const keys = new Set<string>();
  const done = new Map<string, string>();
  for (const { key, what } of calls) {
    const other = done.get(what);
    if (keys.has(key)) tally.add("effectsDeduplicated");
    else if (other !== undefined) tally.add("effectsTwice", `"${what}" under ${other} and ${key}`);
    keys.add(key);
    done.set(what, key);
  }
}

/** Excludes the executions of earlier runs on the thread. */
function marksOfRun({ runId }: StoredRun, { trail }: StoredTrail): ExecutionMark[] {
  return trail.filter(({ taskId }) => taskId.startsWith(`${runId}.`));
}

/** Checks that all nodes and checkpoints agree on a single committed execution for each task. */
function checkCommits(
  byExec: ReadonlyMap<string, NodeStart>,
  marks: readonly ExecutionMark[],
  final: readonly ExecutionMark[],
  tally: Tally,
): void {
  const committed = new Map<string, Set<string>>();
  const note = (taskId: string, exec: string) => {
    const execs = committed.get(taskId) ?? new Set();
    committed.set(taskId, execs.add(exec));
  };
  for (const { seen } of byExec.values()) {
    for (const exec of seen) {
      const start = byExec.get(exec);
      if (start) note(start.taskId, exec);
    }
  }
  for (const { taskId, exec } of marks) note(taskId, exec);
  for (const [taskId, execs] of committed) {
    if (execs.size > 1) tally.add("committedTwice", `task ${taskId} by ${[...execs].join(" and ")}`);
  }
  const seenTasks = new Set<string>();
  for (const { taskId, exec } of final) {
    if (seenTasks.has(taskId)) tally.add("committedTwice", `task ${taskId} is in the state twice (${exec})`);
    seenTasks.add(taskId);
  }
  const finalExecs = new Set(final.map(({ exec }) => exec));
  for (const execs of committed.values()) {
    for (const exec of execs)
      if (!finalExecs.has(exec)) tally.add("vanished", `${exec} was committed but is missing from the final state`);
  }
}

/**
 * Checks that the checkpoints form one chain: steps are consecutive, commit numbers and epochs are in order, and each
 * trail is a prefix of the next.
 */
function checkHistory({ runId, checkpoints }: StoredRun, tally: Tally): void {
  checkpoints.forEach((checkpoint, index) => {
    const before = checkpoints[index - 1];
    if (!before) return;
    const location = `run ${runId}, step ${checkpoint.step}`;
    if (checkpoint.step !== before.step + 1 || checkpoint.parentId !== before.checkpointId) {
      tally.add("committedTwice", `${location} follows ${before.step} (${before.checkpointId})`);
    }
    if (checkpoint.seq <= before.seq || checkpoint.epoch < before.epoch) {
      tally.report(
        `${location}: commit ${checkpoint.seq} of epoch ${checkpoint.epoch} after ${before.seq}, ${before.epoch}`,
      );
    }
    const missing = before.trail.find(({ exec }, at) => checkpoint.trail[at]?.exec !== exec);
    if (missing) tally.add("vanished", `${location}: ${missing.exec} was in the checkpoint before`);
  });
}

const pageSize = 1000;

export async function readStoredRuns(saver: Saver, runIds: readonly string[]): Promise<StoredRun[]> {
  const runs: StoredRun[] = [];
  for (const runId of runIds) {
    const record = await saver.getRun(runId);
    const all = record ? await readCheckpoints(saver, record.spec.threadId) : [];
    const trails = all.filter(({ checkpoint }) => checkpoint.runId === runId).map(trailOf);
    runs.push({ runId, record, checkpoints: trails });
  }
  return runs;
}

/** Oldest first. */
async function readCheckpoints(saver: Saver, threadId: string): Promise<StoredCheckpoint[]> {
  const all: StoredCheckpoint[] = [];
  for (let before: string | undefined; ; ) {
    const page = await saver.list({ threadId, limit: pageSize, ...(before === undefined ? {} : { before }) });
    all.push(...page);
    if (page.length < pageSize) return all.reverse();
    before = page.at(-1)!.checkpoint.checkpointId;
  }
}

function trailOf({ checkpoint }: StoredCheckpoint): StoredTrail {
  const { checkpointId, parentId, step, seq, epoch, pieces, values } = checkpoint;
  const trail = values.trail ? (decodeChannel(values.trail, pieces.trail ?? [], "trail") as ExecutionMark[]) : [];
  return { checkpointId, parentId, step, seq, epoch, trail };
}

/**
 * Returns the executions of the dead or frozen process `pid` that are stored as pending writes. They predate any newer
 * claim.
 */
export async function readStoredTasks(
  saver: Saver,
  threadIds: Iterable<string>,
  pid: number,
): Promise<ExecutionMark[]> {
  const found: ExecutionMark[] = [];
  for (const threadId of threadIds) {
    const current = await saver.get(threadId, "");
    for (const write of current?.writes ?? []) {
      if (write.kind !== "done") continue;
      const [updates] = decodeValue(write.data) as [[channel: string, value: unknown][]];
      for (const [channel, value] of updates) if (channel === "trail") found.push(...(value as ExecutionMark[]));
    }
  }
  return found.filter(({ exec }) => exec.startsWith(`${pid}-`));
}

/** Serializes the runs and their threads, so that a test can assert that the store did not change. */
export async function dumpRuns(saver: Saver, runIds: readonly string[]): Promise<string> {
  const parts: unknown[] = [];
  for (const runId of runIds) {
    const record = await saver.getRun(runId);
    if (!record) continue;
    const { threadId } = record.spec;
    parts.push(record, await saver.head(threadId), await readCheckpoints(saver, threadId));
  }
  return JSON.stringify(parts, (_key, value) =>
    value instanceof Uint8Array ? Buffer.from(value).toString("base64") : (value as unknown),
  );
}

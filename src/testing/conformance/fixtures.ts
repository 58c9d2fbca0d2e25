/** Builders for the valid runs, claims and commits that conformance cases start from. */

import { systemPorts } from "../../ports.ts";
import { handOff } from "../../run/lifecycle/state-transitions.ts";
import type { RunRecord, RunSpec, RunState } from "../../run/run-record.ts";
import type { Admission } from "../../run/store/run-store-interface.ts";
import { decodeValue, encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import type {
  Claim,
  ClaimRequest,
  Commit,
  Fence,
  NewCheckpoint,
  RunFinish,
  Saver,
  StoredCheckpoint,
  TaskWrites,
  ThreadHead,
} from "../../storage/checkpoint/saver.ts";
import { assertOk, check } from "../assert.ts";

export const maxPageSize = 1000;

export function freshId(prefix: string): string {
  return `${prefix}-${systemPorts.ids.next()}`;
}

export function bytes(text: string): Uint8Array {
  return encodeValue(text);
}

export function text(stored: Uint8Array | undefined): unknown {
  return stored && decodeValue(stored);
}

export function newSpec(overrides: Partial<RunSpec> = {}): RunSpec {
  const runId = overrides.runId ?? freshId("run");
  return {
    threadId: freshId("thread"),
    kind: "input",
    graph: { name: "chat", version: "v1" },
    input: bytes("hello"),
    inputHash: `hash of ${runId}`,
    correlationId: "correlation-1",
    maxSteps: 25,
    maxAttempts: 3,
    createdAtMs: 1_700_000_000_000,
    ...overrides,
    runId,
  };
}

export async function admitRun(
  saver: Saver,
  overrides: Partial<RunSpec> = {},
  whenBusy: Admission["whenBusy"] = "enqueue",
): Promise<RunRecord> {
  const { record } = await saver.admit({ spec: newSpec(overrides), coordinator: null, whenBusy });
  return record;
}

export function claimRequest(record: RunRecord, overrides: Partial<ClaimRequest> = {}): ClaimRequest {
  const { threadId, runId } = record.spec;
  return {
    threadId,
    runId,
    attempt: record.state.attempt,
    owner: freshId("worker"),
    nonce: freshId("nonce"),
    ...overrides,
  };
}

/** A worker's view of its claim: the fence, and the head that its next commit builds on. */
export interface HeldClaim {
  readonly threadId: string;
  readonly runId: string;
  readonly fence: Fence;
  head: ThreadHead;
  /** The number of the commit that last wrote each root channel. */
  versions: Readonly<Record<string, number>>;
}

export function toHeldClaim(claim: Claim, versions: Readonly<Record<string, number>> = {}): HeldClaim {
  const { fence, head, record } = claim;
  return { threadId: fence.threadId, runId: record.spec.runId, fence, head, versions };
}

/** Admits a run, if it does not exist yet, and claims its thread. */
export async function admitAndClaim(saver: Saver, overrides: Partial<RunSpec> = {}): Promise<HeldClaim> {
  return toHeldClaim(await saver.claim(claimRequest(await admitRun(saver, overrides))));
}

/** Requeues the run for its next attempt, as a coordinator does after losing the worker. */
export async function handOffRun(saver: Saver, runId: string): Promise<RunRecord> {
  return saver.updateRun(runId, handOff(await requireRun(saver, runId), "coordinator-2", "lost", 0));
}

/** Claims the thread for the run's next attempt, which fences out `old`. */
export async function takeOverRun(saver: Saver, old: HeldClaim): Promise<HeldClaim> {
  const record = await handOffRun(saver, old.runId);
  return toHeldClaim(await saver.claim(claimRequest(record)), old.versions);
}

export async function requireRun(saver: Saver, runId: string): Promise<RunRecord> {
  const record = await saver.getRun(runId);
  check(record !== undefined, `run ${runId} to be in the store`);
  return record;
}

export interface StepOptions {
  readonly ns?: string;
  readonly checkpointId?: string;
  readonly parentId?: string | null;
  /** The channels that this superstep writes. Default: a `count` channel that holds the commit number. */
  readonly values?: Readonly<Record<string, Uint8Array>>;
  readonly writes?: readonly TaskWrites[];
  readonly finish?: RunFinish;
}

/** Builds the next superstep's commit without storing it. Call `advanceHead` once it succeeds. */
export function nextCommit(held: HeldClaim, options: StepOptions = {}): Commit {
  const { fence, head } = held;
  const seq = head.seq + 1;
  const commit = { fence, expectedHead: head.commitId, commitId: freshId("commit"), seq };
  return {
    ...commit,
    checkpoint: newCheckpoint(held, seq, options),
    ...(options.writes && { writes: options.writes }),
    ...(options.finish && { finish: options.finish }),
  };
}

function newCheckpoint(held: HeldClaim, seq: number, options: StepOptions): NewCheckpoint {
  const { ns = "", values = { count: bytes(`value ${seq}`) } } = options;
  const written = Object.entries(values).map(([channel]): [string, number] => [channel, seq]);
  const parentId = ns === "" ? held.head.checkpointId : null;
  return {
    ns,
    checkpointId: options.checkpointId ?? `${held.runId}/${ns}/${seq}`,
    parentId: options.parentId === undefined ? parentId : options.parentId,
    runId: held.runId,
    step: seq,
    // Unlike assignment, `Object.fromEntries` also creates a property named `__proto__`.
    versions: Object.fromEntries([...(ns === "" ? Object.entries(held.versions) : []), ...written]),
    values,
    body: bytes(`body ${seq}`),
  };
}

/** Updates the held claim after a successful commit. */
export function advanceHead(held: HeldClaim, { commitId, seq, checkpoint }: Commit): void {
  const root = checkpoint?.ns === "" ? checkpoint : undefined;
  held.head = {
    commitId,
    seq,
    checkpointId: root ? root.checkpointId : held.head.checkpointId,
    runId: root ? root.runId : held.head.runId,
  };
  if (root) held.versions = root.versions;
}

export async function commitStep(saver: Saver, held: HeldClaim, options: StepOptions = {}): Promise<Commit> {
  const commit = nextCommit(held, options);
  assertOk(await saver.commit([commit]));
  advanceHead(held, commit);
  return commit;
}

/** Commits a last superstep that marks the run as succeeded, which activates the thread's next queued run. */
export async function commitFinalStep(saver: Saver, held: HeldClaim): Promise<Commit> {
  return commitStep(saver, held, { finish: finishOf(held) });
}

export function finishOf(held: HeldClaim, status: RunFinish["status"] = "succeeded"): RunFinish {
  return { runId: held.runId, status, outcome: { checkpointId: `${held.runId}//${held.head.seq + 1}` } };
}

export function endState(record: RunRecord, status: "cancelled" | "failed" | "dead"): RunState {
  const outcome = { checkpointId: null, error: { code: "Cancelled", message: "stopped" } as const };
  return { ...record.state, status, revision: record.state.revision + 1, outcome };
}

export function taskWrites(held: HeldClaim, taskId: string, overrides: Partial<TaskWrites> = {}): TaskWrites {
  const checkpointId = held.head.checkpointId ?? "";
  return { ns: "", checkpointId, taskId, path: taskId, kind: "done", data: bytes(`writes of ${taskId}`), ...overrides };
}

/** Everything that a saver exposes about a thread and its runs. A rejected write must leave it unchanged. */
export interface ThreadDump {
  readonly head: ThreadHead | undefined;
  readonly checkpoints: readonly StoredCheckpoint[];
  readonly runs: readonly (RunRecord | undefined)[];
}

export async function dumpThread(
  saver: Saver,
  threadId: string,
  runIds: readonly string[],
  namespaces: readonly string[] = [""],
): Promise<ThreadDump> {
  const head = await saver.head(threadId);
  const checkpoints: StoredCheckpoint[] = [];
  for (const ns of namespaces) checkpoints.push(...(await saver.list({ threadId, ns, limit: maxPageSize })));
  const runs: (RunRecord | undefined)[] = [];
  for (const runId of runIds) runs.push(await saver.getRun(runId));
  return { head, checkpoints, runs };
}

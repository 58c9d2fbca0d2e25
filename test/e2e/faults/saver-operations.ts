/** Every saver operation, with helpers to prepare its threads and to snapshot their state. */

import { AgentmaticError } from "../../../src/errors.ts";
import { adopt, end, handOff, initialState } from "../../../src/run/lifecycle/state-transitions.ts";
import type { RunRecord, RunSpec, RunState } from "../../../src/run/run-record.ts";
import type { Commit, NewCheckpoint, RunFinish, Saver, TaskWrites } from "../../../src/storage/checkpoint/saver.ts";
import { bytes } from "../../../src/testing/conformance/fixtures.ts";
import { canonical } from "../../simulation/model/canonical-result.ts";

export interface Operation {
  readonly name: string;
  /** The threads that the operation needs. */
  readonly on: readonly ThreadName[];
  /** Performs the operation. The same prefix always produces the same request. */
  act(saver: Saver, prefix: string): Promise<unknown>;
  /** Other results that a retry may return if the first call was applied. */
  readonly retryResults?: readonly string[];
  /** True for read-only operations. */
  readonly isReadOnly?: boolean;
  /** A final check for effects that `snapshotThreads` cannot see. */
  verify?(saver: Saver): Promise<unknown>;
}

export type ThreadName = "busy" | "also-busy" | "idle" | "queued" | "old" | "older" | "new";

export function spec(prefix: string, run: string, thread: string, createdAtMs = 1_000): RunSpec {
  return {
    runId: `${prefix}${run}`,
    threadId: `${prefix}${thread}`,
    kind: "input",
    graph: { name: "faults", version: "1" },
    input: bytes(`input of ${run}`),
    inputHash: `hash of ${run}`,
    correlationId: "faults",
    maxSteps: 25,
    maxAttempts: 3,
    createdAtMs,
  };
}

function admit(saver: Saver, runSpec: RunSpec) {
  return saver.admit({ spec: runSpec, coordinator: "c1", whenBusy: "enqueue" });
}

function claim(saver: Saver, prefix: string, run: string, thread: string) {
  const nonce = `${prefix}${run}`.padEnd(22, ".");
  return saver.claim({ threadId: `${prefix}${thread}`, runId: `${prefix}${run}`, attempt: 1, owner: "w", nonce });
}

interface Step extends Partial<NewCheckpoint> {
  readonly seq: number;
  readonly epoch?: number;
  readonly writes?: readonly TaskWrites[];
  readonly finish?: RunFinish["status"];
  readonly omitCheckpoint?: boolean;
}

export function commitOf(prefix: string, run: string, thread: string, given: Step): Commit {
  const { seq, epoch = 1, writes, finish, omitCheckpoint = false, ...more } = given;
  const [runId, threadId] = [`${prefix}${run}`, `${prefix}${thread}`];
  const checkpointId = `${threadId}.${seq}`;
  const checkpoint: NewCheckpoint = {
    ns: "",
    checkpointId,
    parentId: seq === 1 ? null : `${threadId}.${seq - 1}`,
    runId,
    step: seq,
    versions: { n: seq },
    values: { n: bytes(`${run} ${seq}`) },
    body: bytes(`body ${seq}`),
    atMs: 1_000 + seq,
    ...more,
  };
  return {
    fence: { threadId, epoch, nonce: runId.padEnd(22, ".") },
    expectedHead: seq === 1 ? null : `${threadId}-${seq - 1}`,
    commitId: `${threadId}-${seq}`,
    seq,
    ...(omitCheckpoint ? {} : { checkpoint }),
    ...(writes ? { writes } : {}),
    ...(finish ? { finish: { runId, status: finish, outcome: { checkpointId } } } : {}),
  };
}

export function write(prefix: string, thread: string, taskId: string): TaskWrites {
  const checkpointId = `${prefix}${thread}.1`;
  return { ns: "", checkpointId, taskId, path: taskId, kind: "done", data: bytes(`writes of ${taskId}`) };
}

/** Creates the threads that an operation needs. */
export async function prepareThreads(saver: Saver, prefix: string, on: readonly ThreadName[]): Promise<void> {
  for (const thread of on) await makers[thread](saver, prefix);
}

type Maker = (saver: Saver, prefix: string) => Promise<unknown>;

async function commitAll(saver: Saver, ...commits: Commit[]): Promise<void> {
  for (const commit of commits) {
    const [result] = await saver.commit([commit]);
    if (!result?.ok) throw result?.error;
  }
}

async function startRun(saver: Saver, prefix: string, thread: string, createdAtMs?: number): Promise<void> {
  await admit(saver, spec(prefix, `${thread}-1`, thread, createdAtMs));
  await claim(saver, prefix, `${thread}-1`, thread);
}

async function createBusyThread(saver: Saver, prefix: string, thread: string): Promise<void> {
  await startRun(saver, prefix, thread);
  await commitAll(saver, commitOf(prefix, `${thread}-1`, thread, { seq: 1 }));
  await admit(saver, spec(prefix, `${thread}-2`, thread));
}

async function createOldThread(saver: Saver, prefix: string, thread: string): Promise<void> {
  await startRun(saver, prefix, thread, 10);
  await commitAll(saver, commitOf(prefix, `${thread}-1`, thread, { seq: 1, atMs: 20, finish: "failed" }));
}

const makers: Readonly<Record<ThreadName, Maker>> = {
  busy: (saver, prefix) => createBusyThread(saver, prefix, "busy"),
  "also-busy": (saver, prefix) => createBusyThread(saver, prefix, "also-busy"),
  old: (saver, prefix) => createOldThread(saver, prefix, "old"),
  older: (saver, prefix) => createOldThread(saver, prefix, "older"),
  queued: (saver, prefix) => admit(saver, spec(prefix, "queued-1", "queued")),
  new: async () => {},
  async idle(saver, prefix) {
    await startRun(saver, prefix, "idle");
    const idleCommit = (given: Step) => commitOf(prefix, "idle-1", "idle", given);
    await commitAll(
      saver,
      idleCommit({ seq: 1, versions: { list: 1, n: 1 }, values: { list: bytes("full"), n: bytes("1") } }),
      idleCommit({
        seq: 2,
        versions: { list: 1, n: 1 },
        values: {},
        deltas: { list: [2] },
        changes: { list: bytes("2") },
      }),
      idleCommit({ seq: 3, versions: { list: 1, n: 3 }, deltas: { list: [2] }, finish: "succeeded" }),
    );
  },
};

/** Serializes each thread's observable state, to check that operations are atomic. */
export async function snapshotThreads(
  saver: Saver,
  prefix: string,
  on: readonly ThreadName[],
): Promise<Record<string, string>> {
  const parts: Record<string, string> = {};
  for (const name of on) {
    const threadId = `${prefix}${name}`;
    parts[name] = serializeResult([
      await saver.head(threadId),
      await saver.commits({ threadId, afterSeq: 0, limit: 100 }),
      await saver.list({ threadId, limit: 100 }),
      await saver.get(threadId, ""),
      await saver.listRuns({ threadId, limit: 100 }),
    ]);
  }
  const members = await saver.members();
  parts.members = serializeResult(members.map(({ id }) => id).filter((id) => id.startsWith(prefix)));
  return parts;
}

export async function captureResult(work: Promise<unknown>): Promise<string> {
  try {
    return serializeResult(await work);
  } catch (error) {
    if (AgentmaticError.is(error)) return `throws ${error.code}${error.code === "Internal" ? error.message : ""}`;
    throw error;
  }
}

/** Serializes a value with its lease and heartbeat counters zeroed, since an extra increment is harmless. */
export function serializeResult(value: unknown): string {
  return canonical(value).replace(/"(lease|beat)":\d+/g, '"$1":0');
}

/** Retrying an update that was already applied is a conflict. */
const conflictOnRetry = ["throws Conflict"];

function defineOperation(
  name: string,
  on: readonly ThreadName[],
  act: Operation["act"],
  retryResults: readonly string[] = [],
): Operation {
  return { name, on, act, retryResults };
}

/** Returns the record as admitted, so that every retry sends the same request. */
function queuedRecord(prefix: string): RunRecord {
  const state = initialState("c1");
  return { spec: spec(prefix, "queued-1", "queued"), state, ticket: 1, active: true, headSeq: 0 };
}

function update(saver: Saver, prefix: string, next: RunState) {
  return saver.updateRun(`${prefix}queued-1`, next);
}

function defineRead(name: string, on: readonly ThreadName[], act: Operation["act"]): Operation {
  return { name, on, act, isReadOnly: true };
}

export const operations: readonly Operation[] = [
  defineOperation("admit", ["new"], async (saver, prefix) => (await admit(saver, spec(prefix, "new-1", "new"))).record),
  defineOperation(
    "admit on a busy thread",
    ["busy"],
    async (saver, prefix) => (await admit(saver, spec(prefix, "busy-3", "busy"))).record,
  ),
  defineOperation("claim", ["queued"], (saver, prefix) => claim(saver, prefix, "queued-1", "queued")),
  defineOperation("renew", ["busy"], (saver, prefix) => {
    const { fence } = commitOf(prefix, "busy-1", "busy", { seq: 2 });
    return saver.renew([{ fence, runId: `${prefix}busy-1` }]);
  }),
  defineOperation("putWrites", ["busy"], (saver, prefix) => {
    const { fence } = commitOf(prefix, "busy-1", "busy", { seq: 2 });
    return saver.putWrites([{ fence, writes: ["t1", "t2", "t3"].map((id) => write(prefix, "busy", id)) }]);
  }),
  defineOperation("commit", ["busy"], async (saver, prefix) => {
    const writes = [write(prefix, "busy", "t1"), write(prefix, "busy", "t2")];
    return saver.commit([commitOf(prefix, "busy-1", "busy", { seq: 2, writes })]);
  }),
  defineOperation("commit of two threads", ["busy", "also-busy"], async (saver, prefix) => {
    return saver.commit(["busy", "also-busy"].map((name) => commitOf(prefix, `${name}-1`, name, { seq: 2 })));
  }),
  defineOperation("commit that ends its run", ["busy"], async (saver, prefix) => {
    const writes = [write(prefix, "busy", "t1")];
    return saver.commit([commitOf(prefix, "busy-1", "busy", { seq: 2, writes, finish: "succeeded" })]);
  }),
  defineOperation("commit that only ends its run", ["busy"], async (saver, prefix) => {
    return saver.commit([commitOf(prefix, "busy-1", "busy", { seq: 2, omitCheckpoint: true, finish: "interrupted" })]);
  }),
  defineOperation(
    "updateRun",
    ["queued"],
    (saver, prefix) => update(saver, prefix, adopt(queuedRecord(prefix), "c2")),
    conflictOnRetry,
  ),
  defineOperation(
    "updateRun that hands off",
    ["queued"],
    (saver, prefix) => update(saver, prefix, handOff(queuedRecord(prefix), "c2", "lost", 0)),
    conflictOnRetry,
  ),
  defineOperation(
    "updateRun that ends a run",
    ["queued"],
    (saver, prefix) => update(saver, prefix, end(queuedRecord(prefix), "cancelled", { checkpointId: null })),
    conflictOnRetry,
  ),
  defineOperation("beat", [], (saver, prefix) => saver.beat(`${prefix}me`).then(() => "a beat")),
  defineOperation("removeMember", [], (saver, prefix) => saver.removeMember(`${prefix}me`)),
  defineOperation("putDocument", [], (saver, prefix) =>
    saver.putDocument({ key: `limit/${prefix}`, version: "v1", expected: null, value: new Uint8Array(3) }),
  ),
  defineOperation("deleteThread", ["idle"], (saver, prefix) => saver.deleteThread(`${prefix}idle`)),
  defineOperation("deleteThread with its run", ["queued"], (saver, prefix) =>
    saver.deleteThread(`${prefix}queued`, `${prefix}queued-1`),
  ),
  defineOperation("deleteRun", ["idle"], (saver, prefix) => saver.deleteRun(`${prefix}idle-1`)),
  defineOperation("prune", ["idle"], (saver, prefix) => saver.prune({ threadId: `${prefix}idle` }), ["0"]),
  {
    ...defineOperation("touch", ["idle", "old"], (saver, prefix) => saver.touch(`${prefix}idle`, 5_000)),
    verify: (saver) => saver.expire({ beforeMs: 4_000, limit: 1_000 }),
  },
  defineOperation(
    "expire",
    ["old", "older"],
    async (saver) => (await saver.expire({ beforeMs: 100, limit: 1_000 })).length > 0,
    ["false"],
  ),
  defineRead("identity", [], async (saver) => (await saver.identity()).zone),
  defineRead("getRun", ["busy"], (saver, prefix) => saver.getRun(`${prefix}busy-1`)),
  defineRead("listRuns", ["busy"], (saver, prefix) => saver.listRuns({ threadId: `${prefix}busy`, limit: 10 })),
  defineRead("members", [], async (saver) => (await saver.members()).length),
  defineRead("head", ["idle"], (saver, prefix) => saver.head(`${prefix}idle`)),
  defineRead("get", ["idle"], (saver, prefix) => saver.get(`${prefix}idle`, "")),
  defineRead("list", ["idle"], (saver, prefix) => saver.list({ threadId: `${prefix}idle`, limit: 10 })),
  defineRead("namespaces", ["idle"], (saver, prefix) =>
    saver.namespaces({ threadId: `${prefix}idle`, afterSeq: 0, limit: 10 }),
  ),
  defineRead("commits", ["idle"], (saver, prefix) =>
    saver.commits({ threadId: `${prefix}idle`, afterSeq: 0, limit: 10 }),
  ),
  defineRead("threads", ["idle", "busy"], async (saver, prefix) => {
    return (await saver.threads({ limit: 1_000 })).filter((id) => id.startsWith(prefix));
  }),
];

/** Conformance cases for `HistoryStore`: pruning, reading commits, deleting runs and expiry (P2, P3). */

import { addNote } from "../../../run/lifecycle/state-transitions.ts";
import type { RunSpec } from "../../../run/run-record.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { assertFailed, assertOk, check, equal, rejects } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import {
  admitAndClaim,
  admitRun,
  advanceHead,
  bytes,
  claimRequest,
  commitStep,
  dumpThread,
  endState,
  finishOf,
  freshId,
  type HeldClaim,
  maxPageSize,
  nextCommit,
  requireRun,
  type StepOptions,
  taskWrites,
  text,
  toHeldClaim,
} from "../fixtures.ts";
import { pauseRun } from "../wait-fixtures.ts";

interface Step extends StepOptions {
  readonly atMs?: number;
  readonly deltas?: Readonly<Record<string, readonly number[]>>;
  readonly changes?: Readonly<Record<string, Uint8Array>>;
}

async function writeStep(
  saver: Saver,
  held: HeldClaim,
  { atMs, deltas, changes, ...options }: Step = {},
): Promise<void> {
  const commit = nextCommit(held, options);
  const more = { ...(atMs === undefined ? {} : { atMs }), ...(deltas && { deltas }), ...(changes && { changes }) };
  const whole = { ...commit, checkpoint: { ...commit.checkpoint!, ...more } };
  assertOk(await saver.commit([whole]));
  advanceHead(held, whole);
}

async function finishWithoutCheckpoint(saver: Saver, held: HeldClaim): Promise<void> {
  assertOk(await saver.commit([{ ...nextCommit(held), checkpoint: undefined, finish: finishOf(held) } as never]));
}

async function checkpointIds(saver: Saver, threadId: string, ns = ""): Promise<string[]> {
  return (await saver.list({ threadId, ns, limit: maxPageSize })).map(({ checkpoint }) => checkpoint.checkpointId);
}

/** Reads each channel's value and deltas at the given checkpoint, or at the current one. */
async function readChannels(saver: Saver, threadId: string, id?: string): Promise<Record<string, unknown[]>> {
  const { values, pieces } = (await saver.get(threadId, "", id))!.checkpoint;
  return Object.fromEntries(
    Object.entries(values).map(([name, value]) => [
      name,
      [text(value), ...(Object.hasOwn(pieces, name) ? pieces[name]! : []).map(text)],
    ]),
  );
}

/** Writes four checkpoints with three channels, one of which uses deltas. Two checkpoints have pending writes. */
async function seedHistory(saver: Saver, given: Partial<RunSpec> = {}): Promise<HeldClaim> {
  const held = await admitAndClaim(saver, given);
  const values = { list: bytes("full"), name: bytes("Ada"), big: bytes("x".repeat(5_000)) };
  await writeStep(saver, held, { checkpointId: "c1", values, atMs: 1_000 });
  await writeStep(saver, held, {
    checkpointId: "c2",
    values: {},
    deltas: { list: [2] },
    changes: { list: bytes("2") },
    atMs: 2_000,
  });
  assertOk(await saver.putWrites([{ fence: held.fence, writes: [taskWrites(held, "t2")] }]));
  await writeStep(saver, held, {
    checkpointId: "c3",
    values: { big: bytes("small now") },
    deltas: { list: [2, 3] },
    changes: { list: bytes("3") },
    atMs: 3_000,
  });
  await writeStep(saver, held, { checkpointId: "c4", values: {}, deltas: { list: [2, 3] }, atMs: 4_000 });
  assertOk(await saver.putWrites([{ fence: held.fence, writes: [taskWrites(held, "t4")] }]));
  return held;
}

const pruneKeepsReferencedValues: ConformanceCase = {
  description: "prune keeps the newest checkpoints and the values they reference, and the thread can continue",
  name: "prune keeps the newest checkpoints whole, whatever older commits they are made of, and the thread goes on",
  rules: ["P2", "port"],
  async run({ open }) {
    const saver = await open();
    const held = await seedHistory(saver);
    const { threadId } = held;
    await finishWithoutCheckpoint(saver, held);
    const whole = { list: ["full", "2", "3"], name: ["Ada"], big: ["small now"] };
    const before = (await saver.get(threadId, ""))!;
    const head = await saver.head(threadId);
    const other = await open();
    equal(await other.prune({ threadId, keepLast: 2 }), 2, "number of pruned checkpoints");
    equal(await checkpointIds(saver, threadId), ["c4", "c3"], "remaining checkpoints");
    equal(await readChannels(saver, threadId, "c3"), whole, "c3");
    check((await saver.get(threadId, "", "c1")) === undefined, "no pruned checkpoint");
    equal(await saver.list({ threadId, before: "c2", limit: 10 }), [], "before a pruned checkpoint");
    equal(await saver.prune({ threadId }), 1, "checkpoints removed by the second prune");
    equal(await saver.prune({ threadId }), 0, "checkpoints removed by the third prune");
    equal(await saver.get(threadId, ""), before, "current checkpoint and its pending writes");
    equal(await saver.head(threadId), head, "head");
    equal((await requireRun(saver, held.runId)).state.status, "succeeded", "run");
    const next = toHeldClaim(
      await saver.claim(claimRequest(await admitRun(saver, { threadId }))),
      before.checkpoint.versions,
    );
    check(next.fence.epoch > held.fence.epoch, "a higher epoch");
    await writeStep(saver, next, { checkpointId: "c6", values: { name: bytes("Bea") }, deltas: { list: [2, 3] } });
    equal(await readChannels(other, threadId), { ...whole, name: ["Bea"] }, "a checkpoint made after the prune");
    equal(await saver.namespaces({ threadId, afterSeq: 0, limit: 10 }), [""], "namespaces");
  },
};

const prunesByAge: ConformanceCase = {
  description: "prune by age keeps recent checkpoints and always the latest one",
  name: "prune by age leaves what is younger, and at least the newest of what is older",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const held = await seedHistory(saver);
    const { threadId } = held;
    await finishWithoutCheckpoint(saver, held);
    equal(await saver.prune({ threadId, beforeMs: 2_000 }), 1, "pruned checkpoints older than the second");
    equal(await checkpointIds(saver, threadId), ["c4", "c3", "c2"], "checkpoints");
    equal(
      await saver.prune({ threadId, keepLast: 3, beforeMs: 9_000 }),
      0,
      "pruned checkpoints when keepLast covers all",
    );
    equal(await saver.prune({ threadId, beforeMs: 9_000 }), 2, "pruned checkpoints when all are old");
    equal(await checkpointIds(saver, threadId), ["c4"], "remaining checkpoints");
    await rejects(saver.prune({ threadId, keepLast: 0 }), "InvalidArgument");
    await rejects(saver.prune({ threadId, keepLast: 1.5 }), "InvalidArgument");
    await rejects(saver.prune({ threadId, beforeMs: Number.NaN }), "InvalidArgument");
    equal(await saver.prune({ threadId: "unknown-thread" }), 0, "pruned checkpoints of an unknown thread");
  },
};

const prunesSubgraphsWithParent: ConformanceCase = {
  description: "prune removes subgraph checkpoints with their parent, but keeps a persistent subgraph's state",
  name: "prune takes what a called graph left with the checkpoint that it was called from, and keeps a graph's one line",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const { threadId } = held;
    await writeStep(saver, held, { checkpointId: "r.0" });
    for (const id of ["s.1", "s.2"]) await writeStep(saver, held, { ns: "call:r.0/0", checkpointId: id });
    await writeStep(saver, held, { ns: "call:r.0/0|deep:s.1#3/1", checkpointId: "d.1" });
    for (const id of ["m.1", "m.2"]) await writeStep(saver, held, { ns: "line:/0", checkpointId: id });
    await writeStep(saver, held, { checkpointId: "r.1" });
    await writeStep(saver, held, { ns: "call:r.1/0", checkpointId: "s.1" });
    await finishWithoutCheckpoint(saver, held);
    equal(await saver.prune({ threadId, keepLast: 2 }), 0, "pruned checkpoints when every parent checkpoint is kept");
    equal(await saver.prune({ threadId }), 5, "pruned checkpoints, including those of subgraphs");
    equal(await saver.namespaces({ threadId, afterSeq: 0, limit: 10 }), ["", "call:r.1/0", "line:/0"], "namespaces");
    equal(await checkpointIds(saver, threadId, "line:/0"), ["m.2"], "remaining checkpoints of the stateful subgraph");
  },
};

const pruneChecksHead: ConformanceCase = {
  description: "prune removes nothing if the thread has moved past the given head",
  name: "prune takes nothing where a checkpoint has come since the head that it is given",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const first = await admitAndClaim(saver);
    const { threadId } = first;
    for (const id of ["r.0", "r.1", "r.2"]) await writeStep(saver, first, { checkpointId: id });
    await finishWithoutCheckpoint(saver, first);
    const old = (await saver.head(threadId))!;
    const second = await admitAndClaim(saver, { threadId });
    await writeStep(saver, second, { ns: "line:/0", checkpointId: "m.1" });
    await finishWithoutCheckpoint(saver, second);
    const ifHead = (await saver.head(threadId))!;
    for (const stale of [old, { ...ifHead, checkpointId: "another" }]) {
      await rejects(saver.prune({ threadId, ifHead: stale }), "Conflict");
    }
    equal(await saver.prune({ threadId, keepLast: 2, ifHead }), 1, "pruned checkpoints when ifHead matches");
  },
};

const busyThreadIsProtected: ConformanceCase = {
  description: "does not prune, delete or expire a thread with an unfinished run",
  name: "nothing is pruned, deleted or expired of a thread with a run that is not over",
  rules: ["P2", "P3"],
  async run({ open }) {
    const saver = await open();
    const held = await seedHistory(saver);
    const { threadId, runId } = held;
    const before = await dumpThread(saver, threadId, [runId]);
    const other = await open();
    await rejects(other.prune({ threadId }), "ThreadBusy");
    await rejects(other.deleteRun(runId), "ThreadBusy");
    equal(await other.expire({ beforeMs: Number.MAX_SAFE_INTEGER, limit: 10 }), [], "expired threads");
    equal(await dumpThread(saver, threadId, [runId]), before, "thread");
    await writeStep(saver, held, { checkpointId: "c5", deltas: { list: [2, 3] } });
    await finishWithoutCheckpoint(saver, held);
    const queued = await admitRun(saver, { threadId });
    await rejects(other.prune({ threadId }), "ThreadBusy");
    await rejects(other.deleteRun(runId), "ThreadBusy");
    await saver.updateRun(queued.spec.runId, endState(await requireRun(saver, queued.spec.runId), "cancelled"));
    equal(await other.prune({ threadId }), 4, "number of pruned checkpoints");
  },
};

const deleteRunKeepsCurrentState: ConformanceCase = {
  description: "deleting a run removes its record and the checkpoints that the thread no longer needs",
  name: "deleting a run takes its record and its checkpoints, but for those that the thread stands on",
  rules: ["P2", "port"],
  async run({ open }) {
    const saver = await open();
    const first = await seedHistory(saver);
    const { threadId } = first;
    await finishWithoutCheckpoint(saver, first);
    const { versions } = first;
    const second = toHeldClaim(await saver.claim(claimRequest(await admitRun(saver, { threadId }))), versions);
    await writeStep(saver, second, { checkpointId: "c6", values: { name: bytes("Bea") }, deltas: { list: [2, 3] } });
    equal(await runCheckpointIds(saver, threadId, second.runId), ["c6"], "checkpoints of the second run");
    equal(
      await runCheckpointIds(saver, threadId, first.runId, "c4"),
      ["c3", "c2", "c1"],
      "checkpoints of the first run before c4",
    );
    equal(await runCheckpointIds(saver, threadId, "no-such-run"), [], "checkpoints of an unknown run");
    await finishWithoutCheckpoint(saver, second);
    await saver.deleteRun(first.runId);
    await saver.deleteRun(first.runId);
    check((await saver.getRun(first.runId)) === undefined, "the record to be gone");
    equal(await checkpointIds(saver, threadId), ["c6"], "checkpoints");
    const whole = { list: ["full", "2", "3"], name: ["Bea"], big: ["small now"] };
    equal(await readChannels(await open(), threadId), whole, "the current checkpoint");
    await saver.deleteRun(second.runId);
    check((await saver.getRun(second.runId)) === undefined, "the second record to be gone");
    equal(await readChannels(saver, threadId), whole, "the current checkpoint, whose run is gone");
    equal(await saver.listRuns({ threadId, limit: 10 }), [], "runs");
    assertFailed(await saver.commit([nextCommit(second)]), "FencedOut");
    await saver.deleteRun("no-such-run");
  },
};

const pausedThreadIsPruned: ConformanceCase = {
  name: "paused thread is pruned",
  description: "prunes a thread that a paused run holds, but deletes none of its runs",
  rules: ["P3", "P36"],
  async run({ open }) {
    const saver = await open();
    const held = await seedHistory(saver);
    const { threadId, runId } = held;
    await pauseRun(saver, held, { holdsThread: true });
    const current = await readChannels(saver, threadId);
    await rejects(saver.deleteRun(runId), "ThreadBusy");
    check((await saver.prune({ threadId })) > 0, "old checkpoints to be pruned");
    equal(await readChannels(saver, threadId), current, "the current checkpoint");
    const { active, state } = await requireRun(saver, runId);
    equal([active, state.status], [true, "interrupted"], "the run");
  },
};

const formerRecordsAreDeleted: ConformanceCase = {
  name: "former records are deleted",
  description: "deleteRecords keeps the checkpoints of a record, and they go with the run that lists it",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    if (!saver.deleteRecords) return;
    const former = await seedHistory(saver);
    const { threadId, versions } = former;
    await finishWithoutCheckpoint(saver, former);
    const run = toHeldClaim(await saver.claim(claimRequest(await admitRun(saver, { threadId }))), versions);
    await writeStep(saver, run, { checkpointId: "c6", deltas: { list: [2, 3] } });
    const before = await checkpointIds(saver, threadId);
    await saver.deleteRecords(`${threadId}-other`, [former.runId]);
    await requireRun(saver, former.runId);
    for (let call = 0; call < 2; call++) await saver.deleteRecords(threadId, [former.runId, run.runId, "no-such-run"]);
    const listed = await (await open()).listRuns({ threadId, limit: 10 });
    equal(listed, [await requireRun(saver, run.runId)], "runs");
    equal(await saver.getRun(former.runId), undefined, "the deleted record");
    equal(await checkpointIds(saver, threadId), before, "checkpoints");
    await finishWithoutCheckpoint(saver, run);
    const ended = await requireRun(saver, run.runId);
    const state = addNote(ended, { formerRecords: [{ runId: former.runId, ticket: 1, atMs: 0 }] }, 0);
    await saver.waits.replaceRun(ended, { state });
    await saver.deleteRun(run.runId);
    equal(await checkpointIds(saver, threadId), ["c6"], "checkpoints after the run's deletion");
  },
};

async function runCheckpointIds(saver: Saver, threadId: string, runId: string, before?: string): Promise<string[]> {
  const query = { threadId, runId, limit: maxPageSize, ...(before === undefined ? {} : { before }) };
  return (await saver.list(query)).map(({ checkpoint }) => checkpoint.checkpointId);
}

const listsRawCommits: ConformanceCase = {
  description: "lists commits oldest first with pagination, including values retained by a prune",
  name: "commits come as they were written, oldest first and page by page, with what a prune has left of some",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const held = await seedHistory(saver);
    const { threadId } = held;
    await finishWithoutCheckpoint(saver, held);
    const all = await (await open()).commits({ threadId, afterSeq: 0, limit: 100 });
    equal(
      all.map(({ seq, hollow, checkpoint, writes }) => ({
        seq,
        hollow,
        id: checkpoint.checkpointId,
        atMs: checkpoint.atMs,
        values: Object.keys(checkpoint.values).sort(),
        changes: Object.entries(checkpoint.changes ?? {}).map(([name, piece]) => [name, text(piece)]),
        deltas: checkpoint.deltas?.list,
        body: text(checkpoint.body),
        writes: writes.map(({ taskId }) => taskId),
      })),
      [
        { seq: 1, hollow: false, id: "c1", atMs: 1_000, values: ["big", "list", "name"], changes: [], writes: [] },
        { seq: 2, id: "c2", atMs: 2_000, values: [], changes: [["list", "2"]], deltas: [2], writes: ["t2"] },
        { seq: 3, id: "c3", atMs: 3_000, values: ["big"], changes: [["list", "3"]], deltas: [2, 3], writes: [] },
        { seq: 4, id: "c4", atMs: 4_000, values: [], changes: [], deltas: [2, 3], writes: ["t4"] },
      ].map((row) => ({ hollow: false, body: `body ${row.seq}`, ...row })),
      "commits",
    );
    const page = async (afterSeq: number, limit: number) =>
      (await saver.commits({ threadId, afterSeq, limit })).map(({ seq }) => seq);
    equal(await page(0, 2), [1, 2], "first page");
    equal(await page(2, 2), [3, 4], "second page");
    equal(await page(4, 2), [], "page after the last");
    // Prune twice: the second prune must drop a value of commit 1 that only checkpoint c2 still used.
    await saver.prune({ threadId, keepLast: 3 });
    await saver.prune({ threadId });
    const left = await saver.commits({ threadId, afterSeq: 0, limit: 100 });
    equal(
      left.map(({ seq, hollow, checkpoint, writes }) => [
        seq,
        hollow,
        Object.keys(checkpoint.values).sort(),
        Object.keys(checkpoint.changes ?? {}),
        writes.length,
      ]),
      [
        [1, true, ["list", "name"], [], 0],
        [2, true, [], ["list"], 0],
        [3, true, ["big"], ["list"], 0],
        [4, false, [], [], 1],
      ],
      "commits after a prune",
    );
    equal(
      await saver.commits({ threadId: "unknown-thread", afterSeq: 0, limit: 1 }),
      [],
      "commits of an unknown thread",
    );
    await rejects(saver.commits({ threadId, afterSeq: 0, limit: 0 }), "InvalidArgument");
  },
};

const listsThreads: ConformanceCase = {
  description: "lists threads that have commits by ID, with pagination",
  name: "threads with commits are listed by id, page by page",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    for (const threadId of ["b", "a", "\u{1F600}", "\uFFFD", "c"]) {
      const held = await admitAndClaim(saver, { threadId });
      await commitStep(saver, held);
      await finishWithoutCheckpoint(saver, held);
    }
    await admitRun(saver, { threadId: "nothing-yet" });
    equal(await saver.threads({ limit: 100 }), ["a", "b", "c", "\uFFFD", "\u{1F600}"], "threads");
    equal(await saver.threads({ limit: 2 }), ["a", "b"], "first page");
    equal(await saver.threads({ limit: 2, after: "b" }), ["c", "\uFFFD"], "second page");
    equal(await saver.threads({ limit: 2, after: "\u{1F600}" }), [], "page after the last");
    await saver.deleteThread("a");
    equal(await saver.threads({ limit: 1 }), ["b"], "threads after a deletion");
    await rejects(saver.threads({ limit: 0 }), "InvalidArgument");
  },
};

const expiresByLastUse: ConformanceCase = {
  description: "expires threads by their last use or touch, and keeps their epochs",
  name: "threads expire by when they were last used, are kept by a touch, and leave their epochs behind",
  rules: ["P2", "port"],
  async run({ open }) {
    const saver = await open();
    const make = async (createdAtMs: number, atMs: number) => {
      const held = await admitAndClaim(saver, { threadId: freshId("thread"), createdAtMs });
      await writeStep(saver, held, { atMs });
      await finishWithoutCheckpoint(saver, held);
      return held;
    };
    const old = await make(1_000, 2_000);
    const young = await make(1_000, 9_000);
    const admittedLate = await make(9_000, 1_000);
    const touched = await make(1_000, 2_000);
    const other = await open();
    await other.touch(touched.threadId, 9_000);
    await other.touch(touched.threadId, 3_000);
    await other.touch("unknown-thread", 9_000);
    equal(await saver.expire({ beforeMs: 2_000, limit: 10 }), [], "expired threads when none is older than beforeMs");
    equal(
      await other.expire({ beforeMs: 9_000, limit: 10 }),
      [old.threadId],
      "expired threads when one is older than beforeMs",
    );
    check((await saver.head(old.threadId)) === undefined, "the expired thread to be deleted");
    check((await saver.getRun(old.runId)) === undefined, "the expired thread's run to be deleted");
    equal(await saver.expire({ beforeMs: 9_000, limit: 10 }), [], "again");
    const again = await admitAndClaim(saver, { threadId: old.threadId });
    check(again.fence.epoch > old.fence.epoch, "an epoch above the expired thread's");
    const rest = [young, admittedLate, touched].map(({ threadId }) => threadId);
    const [first, second] = [
      await saver.expire({ beforeMs: 9_001, limit: 2 }),
      await saver.expire({ beforeMs: 9_001, limit: 2 }),
    ];
    equal([first.length, second.length], [2, 1], "sizes of the expired batches");
    equal([...first, ...second].sort(), rest.sort(), "threads in the expired batches");
    await rejects(saver.expire({ beforeMs: 1, limit: 0 }), "InvalidArgument");
  },
};

const recreatedThreadKeepsLastUse: ConformanceCase = {
  description: "a recreated thread keeps its last-used time even if the clock went back",
  name: "a deleted thread that is admitted to anew counts as used when it was used last, whatever a clock says now",
  rules: ["P2", "port"],
  async run({ open }) {
    const saver = await open();
    const record = await admitRun(saver, { createdAtMs: 5_000 });
    const { threadId } = record.spec;
    await saver.updateRun(record.spec.runId, endState(record, "failed"));
    await saver.deleteThread(threadId);
    const again = await admitRun(saver, { threadId, createdAtMs: 1_000 });
    await saver.updateRun(again.spec.runId, endState(again, "failed"));
    equal(await saver.expire({ beforeMs: 3_000, limit: 10 }), [], "threads that expired");
    equal(await saver.expire({ beforeMs: 6_000, limit: 10 }), [threadId], "threads that expired later");
  },
};

export const historyCases: readonly ConformanceCase[] = [
  recreatedThreadKeepsLastUse,
  pruneKeepsReferencedValues,
  prunesByAge,
  prunesSubgraphsWithParent,
  pruneChecksHead,
  busyThreadIsProtected,
  deleteRunKeepsCurrentState,
  pausedThreadIsPruned,
  formerRecordsAreDeleted,
  listsRawCommits,
  listsThreads,
  expiresByLastUse,
];

/** Conformance cases for commit preconditions and for retries after a lost response (P6-P8). */
import type { Commit, Saver } from "../../../storage/checkpoint/saver.ts";
import { assertFailed, assertOk, assertOutcomes, check, equal } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import {
  admitAndClaim,
  advanceHead,
  bytes,
  claimRequest,
  commitStep,
  dumpThread,
  finishOf,
  type HeldClaim,
  handOffRun,
  nextCommit,
  requireRun,
  takeOverRun,
  taskWrites,
  text,
  toHeldClaim,
} from "../fixtures.ts";

const rejectsWritesWithOldFence: ConformanceCase = {
  description: "rejects every write with a stale fence as FencedOut and stores nothing",
  name: "every late write under an old fence is FencedOut and leaves no trace in the store",
  rules: ["P2", "P6", "P10"],
  async run({ open }) {
    const [a, b] = [await open(), await open()];
    const zombie = await admitAndClaim(a);
    await commitStep(a, zombie);
    const owner = await takeOverRun(b, zombie);
    const { threadId, runId } = zombie;
    const beforeAny = await dumpThread(b, threadId, [runId], ["", "sub"]);
    await assertAllWritesFenced(a, zombie);
    equal(await dumpThread(b, threadId, [runId], ["", "sub"]), beforeAny, "thread after late writes");
    await commitStep(b, owner);
    const beforeMore = await dumpThread(b, threadId, [runId], ["", "sub"]);
    await assertAllWritesFenced(a, zombie);
    // A superseded worker is still rejected if it has read the new head, because its fence is old.
    await assertAllWritesFenced(a, { ...zombie, head: owner.head });
    equal(await dumpThread(b, threadId, [runId], ["", "sub"]), beforeMore, "thread after more late writes");
    await commitStep(b, owner);
  },
};

async function assertAllWritesFenced(saver: Saver, zombie: HeldClaim): Promise<void> {
  const writes = [taskWrites(zombie, "late"), taskWrites(zombie, "later", { kind: "interrupt" })];
  assertFailed(await saver.commit([nextCommit(zombie, { writes })]), "FencedOut");
  assertFailed(await saver.commit([nextCommit(zombie, { ns: "sub" })]), "FencedOut");
  assertFailed(await saver.commit([nextCommit(zombie, { finish: finishOf(zombie) })]), "FencedOut");
  const { checkpoint: _, ...bare } = nextCommit(zombie, { finish: finishOf(zombie, "failed") });
  assertFailed(await saver.commit([bare]), "FencedOut");
  assertFailed(await saver.putWrites([{ fence: zombie.fence, writes }]), "FencedOut");
  assertOutcomes(await saver.renew([{ fence: zombie.fence, runId: zombie.runId }]), "FencedOut");
}

const wrongHeadConflicts: ConformanceCase = {
  description: "rejects a commit on the wrong head as Conflict and stores nothing",
  name: "a commit under the right fence on another head is a Conflict and leaves no trace",
  rules: ["P6"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    await commitStep(saver, held);
    const stale = { ...held };
    await commitStep(saver, held);
    const { threadId, runId } = held;
    const before = await dumpThread(saver, threadId, [runId], ["", "sub"]);
    const right = nextCommit(held);
    const wrong: Commit[] = [
      nextCommit(stale),
      nextCommit(stale, { writes: [taskWrites(held, "t")], finish: finishOf(held) }),
      { ...right, expectedHead: null },
      { ...right, expectedHead: "never-a-commit" },
      { ...right, expectedHead: stale.head.commitId },
      { ...right, seq: right.seq + 1 },
      { ...right, seq: right.seq - 1 },
      { ...nextCommit(held, { ns: "sub" }), expectedHead: null, seq: 1 },
    ];
    for (const commit of wrong) assertFailed(await saver.commit([commit]), "Conflict");
    equal(await dumpThread(saver, threadId, [runId], ["", "sub"]), before, "thread after refused commits");
    assertOk(await saver.commit([right]));
  },
};

const firstCommitExpectsNoHead: ConformanceCase = {
  description: "only a thread's first commit may expect an empty head",
  name: "the first commit of a thread expects no head, and no later one may",
  rules: ["P6", "P8"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const first = nextCommit(held);
    assertFailed(await saver.commit([{ ...first, expectedHead: "some-head" }]), "Conflict");
    assertFailed(await saver.commit([{ ...first, seq: 2 }]), "Conflict");
    check((await saver.head(held.threadId)) === undefined, "no head before the first commit");
    assertOk(await saver.commit([first]));
    assertFailed(await saver.commit([nextCommit(held)]), "Conflict");
    equal((await saver.head(held.threadId))?.commitId, first.commitId, "head");
  },
};

const commitIsIdempotent: ConformanceCase = {
  description: "a commit retried after a lost response succeeds and is stored once",
  name: "a commit whose answer was lost, issued again, is a success and is there once",
  rules: ["P7"],
  async run({ open }) {
    const [a, b] = [await open(), await open()];
    const held = await admitAndClaim(a);
    await commitStep(a, held);
    const commit = nextCommit(held, { writes: [taskWrites(held, "t")] });
    await a.commit([commit]);
    const before = await dumpThread(b, held.threadId, [held.runId]);
    assertOk(await b.commit([commit]));
    assertOk(await a.commit([commit]));
    equal(await dumpThread(b, held.threadId, [held.runId]), before, "thread after the repetitions");
    equal(before.checkpoints.length, 2, "checkpoints");
    equal(before.head?.commitId, commit.commitId, "head");
    advanceHead(held, commit);
    await commitStep(b, held);
    // Repeating the commit now conflicts, because it is no longer the head.
    assertFailed(await a.commit([commit]), "Conflict");
  },
};

const concurrentDuplicatesApplyOnce: ConformanceCase = {
  description: "applies a commit once when several clients send it concurrently",
  name: "the same commit issued by several clients at once is applied once",
  rules: ["P7"],
  async run({ open }) {
    const savers = [await open(), await open(), await open()];
    const held = await admitAndClaim(savers[0]!);
    for (let round = 0; round < 10; round++) {
      const commit = nextCommit(held);
      const results = await Promise.all([...savers, ...savers].map((saver) => saver.commit([commit])));
      for (const result of results) assertOk(result);
      advanceHead(held, commit);
    }
    const all = await savers[0]!.list({ threadId: held.threadId, limit: 100 });
    equal(
      all.map(({ checkpoint }) => checkpoint.seq),
      [10, 9, 8, 7, 6, 5, 4, 3, 2, 1],
      "commit numbers",
    );
  },
};

const retryAfterTakeoverIsFenced: ConformanceCase = {
  description: "a retried commit is FencedOut after a newer claim, even if it was applied",
  name: "a repeated commit is FencedOut once a newer claim holds the thread, whether it had landed or not",
  rules: ["P6", "P7"],
  async run({ open }) {
    const [a, b] = [await open(), await open()];
    for (const landed of [true, false]) {
      const old = await admitAndClaim(a);
      const commit = nextCommit(old);
      if (landed) assertOk(await a.commit([commit]));
      const owner = toHeldClaim(await b.claim(claimRequest(await handOffRun(b, old.runId))));
      equal(owner.head.commitId, landed ? commit.commitId : null, "head that the newer claim found");
      assertFailed(await a.commit([commit]), "FencedOut");
      equal((await b.head(old.threadId))?.commitId, landed ? commit.commitId : undefined, "head");
      await commitStep(b, owner);
    }
  },
};

const batchIsIdempotent: ConformanceCase = {
  description: "retrying a batch with two commits of one thread adds nothing",
  name: "a batch with two commits of one thread, issued again after a lost answer, adds nothing",
  rules: ["P7"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const first = nextCommit(held);
    advanceHead(held, first);
    const second = nextCommit(held);
    await saver.commit([first, second]);
    const before = await dumpThread(saver, held.threadId, [held.runId]);
    const results = await saver.commit([first, second]);
    check(results[1]?.ok === true, "the last commit, which is the head, to be a success");
    equal(await dumpThread(saver, held.threadId, [held.runId]), before, "thread after the repetition");
    equal(before.head?.commitId, second.commitId, "head");
  },
};

const explicitHead: ConformanceCase = {
  description: "the head counts commits in all namespaces and points to the last root checkpoint",
  name: "the head is explicit: seq counts commits of all namespaces, checkpointId is the root's, no step decides",
  rules: ["P8"],
  async run({ open }) {
    const [saver, other] = [await open(), await open()];
    const held = await admitAndClaim(saver);
    const root = await commitStep(saver, held, { checkpointId: "zzz" });
    const sub = await commitStep(saver, held, { ns: "sub:task-1", checkpointId: "aaa" });
    equal(await other.head(held.threadId), held.head, "head after a subgraph's commit");
    equal(held.head, { commitId: sub.commitId, seq: 2, checkpointId: "zzz", runId: held.runId }, "head");
    // The last commit is the current one, even with a lower step and an ID that sorts first.
    const commit = nextCommit(held, { checkpointId: "000" });
    const low: Commit = { ...commit, checkpoint: { ...commit.checkpoint!, step: -1 } };
    assertOk(await saver.commit([low]));
    advanceHead(held, low);
    equal((await other.get(held.threadId, ""))?.checkpoint.checkpointId, "000", "current root checkpoint");
    equal(
      (await other.get(held.threadId, "sub:task-1"))?.checkpoint.checkpointId,
      "aaa",
      "current subgraph checkpoint",
    );
    equal((await other.get(held.threadId, "", "zzz"))?.checkpoint.seq, root.seq, "named checkpoint");
    const listed = await other.list({ threadId: held.threadId, ns: "", limit: 10 });
    equal(
      listed.map(({ checkpoint }) => checkpoint.checkpointId),
      ["000", "zzz"],
      "root checkpoints, newest first",
    );
  },
};

const checkpointRoundTrips: ConformanceCase = {
  description: "round-trips a checkpoint with its thread, commit number and epoch",
  name: "a checkpoint comes back whole, with thread, commit number and epoch",
  rules: ["P8", "port"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    await commitStep(saver, held, { checkpointId: "parent" });
    const commit = await commitStep(saver, held, { checkpointId: "child", values: { b: bytes("B") } });
    const { threadId, fence } = held;
    const read = await (await open()).get(threadId, "", "child");
    const values = { count: bytes("value 1"), b: bytes("B") };
    const whole = { ...commit.checkpoint, values, pieces: {}, threadId, seq: 2, epoch: fence.epoch };
    equal(read?.checkpoint, whole, "checkpoint");
    equal(read?.checkpoint.versions, { count: 1, b: 2 }, "versions");
    equal(read?.checkpoint.parentId, "parent", "parent");
    equal(read?.writes, [], "writes");
  },
};

const baseCheckpointIsSetOnce: ConformanceCase = {
  description: "sets a run's base checkpoint once, to the head at its first claim or its fork point",
  name: "the run record names its base checkpoint, set once: the head of the first claim, or the fork it asks for",
  rules: ["P8"],
  async run({ open }) {
    const saver = await open();
    const first = await admitAndClaim(saver);
    const { threadId } = first;
    equal((await requireRun(saver, first.runId)).state.base, null, "base on a thread without checkpoints");
    await commitStep(saver, first, { checkpointId: "one" });
    const again = await takeOverRun(await open(), first);
    equal((await requireRun(saver, first.runId)).state.base, null, "base after a second claim");
    await commitStep(saver, again, { checkpointId: "two", finish: finishOf(again) });
    const next = await admitAndClaim(saver, { threadId });
    equal((await requireRun(saver, next.runId)).state.base, "two", "base of the next run");
    await commitStep(saver, next, { finish: finishOf(next) });
    let fork = await admitAndClaim(saver, { threadId, fromCheckpointId: "one" });
    equal(fork.head.checkpointId, next.head.checkpointId, "head of the thread under the fork's claim");
    // If the worker dies before its first commit, the next worker must still start from the fork's base.
    fork = await takeOverRun(await open(), fork);
    equal((await requireRun(saver, fork.runId)).state.base, "one", "base of the fork after a hand-off");
    await commitStep(saver, fork, { parentId: "one", checkpointId: "fork" });
    equal((await saver.get(threadId, ""))?.checkpoint.parentId, "one", "parent of the fork's first checkpoint");
    equal((await saver.head(threadId))?.runId, fork.runId, "run that wrote the head");
  },
};

const batchReportsEachEntry: ConformanceCase = {
  description: "returns a result for each commit in a mixed batch",
  name: "a batch over several threads, several commits of one, is answered entry by entry",
  rules: ["P6", "port"],
  async run({ open }) {
    const saver = await open();
    const [a, b, c, lost] = [
      await admitAndClaim(saver),
      await admitAndClaim(saver),
      await admitAndClaim(saver),
      await admitAndClaim(saver),
    ];
    await takeOverRun(await open(), lost);
    const a1 = nextCommit(a);
    advanceHead(a, a1);
    const a2 = nextCommit(a);
    advanceHead(a, a2);
    const a3 = nextCommit(a, { finish: finishOf(a) });
    const conflict = { ...nextCommit(c), seq: 9 };
    const afterConflict = { ...nextCommit(c), expectedHead: conflict.commitId, seq: 10 };
    const entries = [a1, nextCommit(lost), nextCommit(b), a2, conflict, a3, afterConflict];
    const results = await saver.commit(entries);
    assertOutcomes(results, "ok", "FencedOut", "ok", "ok", "Conflict", "ok", "Conflict");
    equal((await saver.head(a.threadId))?.commitId, a3.commitId, "head of the thread with three commits");
    const read = await saver.get(a.threadId, "");
    equal(text(read?.checkpoint.values.count), "value 3", "channel value after three commits");
    equal((await requireRun(saver, a.runId)).state.status, "succeeded", "run status after three commits");
    equal((await saver.head(b.threadId))?.seq, 1, "commits of the other thread");
    check((await saver.head(c.threadId)) === undefined, "no commit on the thread with the conflict");
    check((await saver.head(lost.threadId)) === undefined, "no commit on the thread that was taken over");
    assertOutcomes(await saver.commit([]));
  },
};

const wideBatch: ConformanceCase = {
  description: "accepts concurrent batches that list many threads in any order",
  name: "batches of many threads, in any order and from several clients at once, all go through",
  rules: ["P6", "P18"],
  async run({ open }) {
    const savers = [await open(), await open()];
    const all = await Promise.all(Array.from({ length: 60 }, () => admitAndClaim(savers[0]!)));
    const halves = [all.slice(0, 40), all.slice(20).reverse()];
    for (let round = 0; round < 5; round++) {
      const batches = halves.map((half) => half.map((held) => nextCommit(held)));
      const results = await Promise.all(batches.map((entries, index) => savers[index]!.commit(entries)));
      const winners = new Map<string, Commit>();
      for (const [index, result] of results.entries()) {
        for (const [at, entry] of result.entries()) {
          const commit = batches[index]![at]!;
          if (!entry.ok) equal(entry.error.code, "Conflict", "error code of the losing commit");
          else check(!winners.has(commit.fence.threadId), "one winning commit per thread");
          if (entry.ok) winners.set(commit.fence.threadId, commit);
        }
      }
      equal(winners.size, all.length, "threads whose head advanced");
      for (const held of all) advanceHead(held, winners.get(held.threadId)!);
    }
  },
};

export const commitCases: readonly ConformanceCase[] = [
  rejectsWritesWithOldFence,
  wrongHeadConflicts,
  firstCommitExpectsNoHead,
  commitIsIdempotent,
  concurrentDuplicatesApplyOnce,
  retryAfterTakeoverIsFenced,
  batchIsIdempotent,
  explicitHead,
  checkpointRoundTrips,
  baseCheckpointIsSetOnce,
  batchReportsEachEntry,
  wideBatch,
];

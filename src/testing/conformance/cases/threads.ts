/** Conformance cases for reading, listing and deleting threads (P2, P3, P8). */
import { assertFailed, assertOk, assertOutcomes, check, equal, rejects } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import {
  admitAndClaim,
  admitRun,
  bytes,
  claimRequest,
  commitFinalStep,
  commitStep,
  dumpThread,
  endState,
  nextCommit,
  requireRun,
  taskWrites,
  text,
  toHeldClaim,
} from "../fixtures.ts";

const missingDataReadsAsEmpty: ConformanceCase = {
  description: "reads of missing data return undefined or an empty list and create nothing",
  name: "reads of what is not there are undefined or empty, and make nothing",
  rules: ["port", "P24"],
  async run({ open }) {
    const saver = await open();
    const record = await admitRun(saver);
    for (const threadId of ["unknown-thread", record.spec.threadId]) {
      check((await saver.head(threadId)) === undefined, "no head of a thread without commits");
      check((await saver.get(threadId, "")) === undefined, "no current checkpoint");
      check((await saver.get(threadId, "", "c")) === undefined, "no named checkpoint");
      equal(await saver.list({ threadId, limit: 10 }), [], "checkpoints");
      equal(await saver.list({ threadId, before: "c", limit: 10 }), [], "checkpoints before an unknown one");
    }
    const held = toHeldClaim(await saver.claim(claimRequest(record)));
    await commitStep(saver, held, { checkpointId: "c" });
    check((await saver.get(held.threadId, "", "d")) === undefined, "no checkpoint of another id");
    check((await saver.get(held.threadId, "sub")) === undefined, "no checkpoint of another namespace");
    check((await saver.get(held.threadId, "sub", "c")) === undefined, "no named checkpoint of another namespace");
    equal(await saver.list({ threadId: held.threadId, before: "d", limit: 10 }), [], "before an unknown checkpoint");
    await saver.deleteThread("unknown-thread");
  },
};

const readsNeverClaim: ConformanceCase = {
  description: "concurrent reads do not affect a writer's claim",
  name: "reads beside a writer never disturb its claim",
  rules: ["P24"],
  async run({ open }) {
    const [writer, reader] = [await open(), await open()];
    const held = await admitAndClaim(writer);
    for (let step = 0; step < 10; step++) {
      const reads = [dumpThread(reader, held.threadId, [held.runId]), reader.get(held.threadId, "")];
      await Promise.all([...reads, commitStep(writer, held)]);
      assertOutcomes(await writer.renew([{ fence: held.fence, runId: held.runId }]), "ok");
    }
    equal((await reader.head(held.threadId))?.seq, 10, "commits");
  },
};

const listing: ConformanceCase = {
  description: "lists a namespace's checkpoints newest first, with pagination",
  name: "checkpoints are listed by namespace, newest commit first, page by page before a named one",
  rules: ["P8"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const { threadId } = held;
    const other = await admitAndClaim(saver);
    await commitStep(saver, other, { checkpointId: "r1" });
    // These IDs are deliberately unsorted.
    for (const checkpointId of ["r5", "r1", "r9", "r3", "r7"]) {
      await commitStep(saver, held, { checkpointId });
      await commitStep(saver, held, { ns: "sub", checkpointId: `s-${checkpointId}` });
    }
    const list = async (ns: string | undefined, limit: number, before?: string) => {
      const query = { threadId, limit, ...(ns !== undefined && { ns }), ...(before !== undefined && { before }) };
      return (await saver.list(query)).map(({ checkpoint }) => checkpoint.checkpointId);
    };
    equal(await list("", 100), ["r7", "r3", "r9", "r1", "r5"], "root checkpoints");
    equal(await list(undefined, 100), ["r7", "r3", "r9", "r1", "r5"], "checkpoints where no namespace is named");
    equal(await list("sub", 100), ["s-r7", "s-r3", "s-r9", "s-r1", "s-r5"], "subgraph's checkpoints");
    equal(await list("", 2), ["r7", "r3"], "first page");
    equal(await list("", 2, "r3"), ["r9", "r1"], "second page");
    equal(await list("", 2, "r1"), ["r5"], "third page");
    equal(await list("", 2, "r5"), [], "page after the last");
    equal(await list("sub", 10, "r3"), [], "before a checkpoint of another namespace");
    await commitStep(saver, held, { ns: "a|b", checkpointId: "n" });
    const spaces = (afterSeq: number, limit = 100) => saver.namespaces({ threadId, afterSeq, limit });
    equal(await spaces(0), ["", "a|b", "sub"], "namespaces");
    equal(await spaces(9), ["a|b", "sub"], "namespaces of commits after the ninth");
    equal(await spaces(0, 2), ["", "a|b"], "first namespaces");
    const after = (after: string, afterSeq = 0) => saver.namespaces({ threadId, afterSeq, after, limit: 1 });
    equal(await after(""), ["a|b"], "namespace after the root");
    equal(await after("a|b"), ["sub"], "namespace after another");
    equal(await after("a"), ["a|b"], "namespace after one that is not there");
    equal(await after("sub"), [], "namespace after the last");
    equal(await after("a|b", 10), [], "namespace after another, of the last commit");
    equal(await spaces(11), [], "namespaces after the last commit");
    equal(
      await saver.namespaces({ threadId: "unknown-thread", afterSeq: 0, limit: 9 }),
      [],
      "namespaces of an unknown thread",
    );
  },
};

const deletesOnlyOneThread: ConformanceCase = {
  description: "deleting a thread removes only its own data and finished runs",
  name: "deleting a thread removes its data and its ended runs, and those of no other thread",
  rules: ["P2"],
  async run({ open }) {
    const saver = await open();
    const [gone, kept] = [await admitAndClaim(saver), await admitAndClaim(saver)];
    for (const held of [gone, kept]) {
      await commitStep(saver, held, { checkpointId: "c" });
      await commitStep(saver, held, { ns: "sub" });
      assertOk(await saver.putWrites([{ fence: held.fence, writes: [taskWrites(held, "t")] }]));
    }
    await commitFinalStep(saver, gone);
    const before = await dumpThread(saver, kept.threadId, [kept.runId], ["", "sub"]);
    const other = await open();
    await other.deleteThread(gone.threadId);
    await other.deleteThread(gone.threadId);
    equal(
      await dumpThread(saver, gone.threadId, [gone.runId], ["", "sub"]),
      { head: undefined, checkpoints: [], runs: [undefined] },
      "deleted thread",
    );
    check((await saver.get(gone.threadId, "", "c")) === undefined, "no checkpoint of the deleted thread");
    equal(await dumpThread(saver, kept.threadId, [kept.runId], ["", "sub"]), before, "the other thread");
    equal(
      (await saver.listRuns({ limit: 10 })).map((record) => record.spec.runId),
      [kept.runId],
      "runs",
    );
  },
};

const deleteBusy: ConformanceCase = {
  description: "rejects deleting a thread with an unfinished run",
  name: "a thread with a run that is not finished cannot be deleted",
  rules: ["P2", "P3"],
  async run({ open }) {
    const saver = await open();
    const record = await admitRun(saver);
    const { threadId } = record.spec;
    await rejects(saver.deleteThread(threadId), "ThreadBusy");
    const held = toHeldClaim(await saver.claim(claimRequest(record)));
    await commitStep(saver, held);
    const queued = await admitRun(saver, { threadId });
    const before = await dumpThread(saver, threadId, [held.runId, queued.spec.runId]);
    await rejects((await open()).deleteThread(threadId), "ThreadBusy");
    equal(
      await dumpThread(saver, threadId, [held.runId, queued.spec.runId]),
      before,
      "thread after a refused deletion",
    );
    await commitFinalStep(saver, held);
    await rejects(saver.deleteThread(threadId), "ThreadBusy");
    await saver.updateRun(queued.spec.runId, endState(await requireRun(saver, queued.spec.runId), "cancelled"));
    await saver.deleteThread(threadId);
    check((await saver.head(threadId)) === undefined, "the thread to be gone");
  },
};

const deleteWithRun: ConformanceCase = {
  description: "deletes a thread together with the given run if that is its only unfinished one",
  name: "a thread is deleted together with the run that is named, where that is its only live one",
  rules: ["P2", "P3"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const { threadId, runId } = held;
    await commitStep(saver, held);
    await rejects(saver.deleteThread(threadId, "another"), "ThreadBusy");
    const waiting = (await admitRun(saver, { threadId })).spec.runId;
    for (const named of [runId, waiting]) await rejects(saver.deleteThread(threadId, named), "ThreadBusy");
    await saver.updateRun(waiting, endState(await requireRun(saver, waiting), "cancelled"));
    await (await open()).deleteThread(threadId, runId);
    assertFailed(await saver.commit([nextCommit(held)]), "FencedOut");
    equal(
      await dumpThread(saver, threadId, [runId]),
      { head: undefined, checkpoints: [], runs: [undefined] },
      "the thread",
    );
    equal(await saver.listRuns({ statuses: ["queued", "running"], limit: 10 }), [], "live runs");
    check((await admitRun(saver, { threadId })).active, "the thread to be free");
    check((await admitRun(saver, { runId })).active, "the run's id to be free");
  },
};

const tombstone: ConformanceCase = {
  description: "a recreated thread starts empty and fences out owners from before its deletion",
  name: "a deleted thread leaves its epoch behind: made anew, it fences out what is older, and starts from nothing",
  rules: ["P2"],
  async run({ open }) {
    const saver = await open();
    const first = await admitAndClaim(saver, { threadId: "reborn" });
    await commitStep(saver, first, { checkpointId: "same-id", values: { old: bytes("old") } });
    assertOk(await saver.putWrites([{ fence: first.fence, writes: [taskWrites(first, "t")] }]));
    const late = nextCommit(first);
    await commitFinalStep(saver, first);
    await saver.deleteThread("reborn");
    assertFailed(await saver.commit([late]), "FencedOut");
    const other = await open();
    const second = await admitAndClaim(other, { threadId: "reborn" });
    check(second.fence.epoch > first.fence.epoch, "an epoch above those of the deleted thread");
    equal(second.head, { commitId: null, seq: 0, checkpointId: null, runId: null }, "head");
    equal((await requireRun(other, second.runId)).state.base, null, "base");
    assertFailed(await saver.commit([late]), "FencedOut");
    assertFailed(await saver.commit([{ ...late, expectedHead: null, seq: 1 }]), "FencedOut");
    await commitStep(other, second, { checkpointId: "same-id", values: { fresh: bytes("fresh") } });
    const read = await saver.get("reborn", "");
    equal(Object.keys(read?.checkpoint.values ?? {}), ["fresh"], "channels");
    equal(text(read?.checkpoint.values.fresh), "fresh", "value");
    equal(read?.writes, [], "writes of the deleted thread");
    await commitFinalStep(other, second);
    await other.deleteThread("reborn");
    const third = await admitAndClaim(saver, { threadId: "reborn" });
    check(third.fence.epoch > second.fence.epoch, "the epoch to grow each time the thread is recreated");
  },
};

const runIdsAreReusableAfterDelete: ConformanceCase = {
  description: "deleting a thread frees its run IDs",
  name: "after a deletion the run ids of the thread may be used again",
  rules: ["P12"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver, { threadId: "again", runId: "run-again", inputHash: "a" });
    await commitFinalStep(saver, held);
    await saver.deleteThread("again");
    const record = await admitRun(saver, { threadId: "again", runId: "run-again", inputHash: "b" });
    equal([record.state.status, record.active, record.headSeq], ["queued", true, 0], "record");
  },
};

export const threadCases: readonly ConformanceCase[] = [
  missingDataReadsAsEmpty,
  readsNeverClaim,
  listing,
  deletesOnlyOneThread,
  deleteBusy,
  deleteWithRun,
  tombstone,
  runIdsAreReusableAfterDelete,
];

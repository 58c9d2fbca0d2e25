/** History maintenance: exporting commits, pruning, deleting runs and threads, and expiry. */

import { compareCodePoints } from "../../../src/checkpoint/code-point-order.ts";
import {
  checkPrune,
  type HistoryRow,
  type PrunePlan,
  planPrune,
  planRunRemoval,
  stripCheckpoint,
} from "../../../src/checkpoint/prune-plan.ts";
import {
  type CommitsQuery,
  checkpointQueryMax,
  type ExpireRequest,
  type NewCheckpoint,
  type PruneRequest,
  type StoredCommit,
  type ThreadsQuery,
  threadQueryMax,
} from "../../../src/checkpoint/saver.ts";
import { checkIdle, checkLimit } from "../../../src/checkpoint/store-errors.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { packText, unpackText } from "../codec/bytes-as-text.ts";
import { checkpointKey, decodeMeta, encodeMeta, toWrites } from "../codec/commits.ts";
import type { Reply } from "../connection/transport-interface.ts";
import * as index from "../lua/indexes.ts";
import * as removals from "../lua/prune.ts";
import * as reads from "../lua/thread-reads.ts";
import { removeThread, touch as touchScript } from "../lua/thread-writes.ts";
import type { RedisStore } from "../store-context.ts";
import { evict } from "./remove-run-index-entries.ts";
import { locateRun, readRecord } from "./runs-and-members.ts";

/** These limits keep each script short, because a script blocks the server. */
const maxRowsPerRead = 100;
const maxCommitsPerScript = 500;
/** How many times a removal is planned again after concurrent changes to the thread. */
const maxAttempts = 20;
/** A sweep checks this many threads at a time, in ID order, out of at most `maxCandidates`. */
const sweepBatchSize = 200;
const maxCandidates = 5_000;

interface CommitRow {
  readonly seq: number;
  readonly epoch: number;
  /** True if the checkpoint is already pruned, as in `StoredCommit`. */
  readonly hollow: boolean;
  readonly checkpoint: NewCheckpoint;
}

export async function commits(store: RedisStore, query: CommitsQuery): Promise<readonly StoredCommit[]> {
  const { threadId, afterSeq, limit } = query;
  await store.checkIds({ threadId });
  checkLimit(limit, checkpointQueryMax);
  const found: StoredCommit[] = [];
  for await (const { rows, writes } of readCommitPages(store, threadId, afterSeq, limit, true)) {
    for (const { hollow, checkpoint, ...row } of rows) {
      const retained = hollow ? toPrunedCheckpoint(checkpoint) : checkpoint;
      found.push({
        ...row,
        hollow,
        checkpoint: retained,
        writes: (!hollow && writes.get(checkpointKey(checkpoint))) || [],
      });
    }
  }
  return found;
}

/**
 * Presents a pruned commit. It keeps all stored values, which after an interrupted prune may include unreferenced ones.
 */
function toPrunedCheckpoint(checkpoint: NewCheckpoint): NewCheckpoint {
  const all = (of: object) => new Set(Object.keys(of));
  return stripCheckpoint(checkpoint, { values: all(checkpoint.values), changes: all(checkpoint.changes ?? {}) });
}

export async function threads(store: RedisStore, { after, limit }: ThreadsQuery): Promise<readonly string[]> {
  checkLimit(limit, threadQueryMax);
  await store.ready();
  const found: string[] = [];
  let from = after ?? "";
  for (;;) {
    const count = Math.min(sweepBatchSize, Math.max(limit - found.length, 20));
    const ids = (await store.onIndex(index.listThreads, [from, String(count)], {
      trafficClass: "reads",
    })) as readonly string[];
    const heads = await Promise.all(ids.map((id) => store.onThread(reads.head, id, [], { trafficClass: "reads" })));
    for (const [at, id] of ids.entries()) {
      const [commitId] = heads[at] as readonly Reply[];
      if (commitId !== null) found.push(id);
      if (found.length === limit) return found;
    }
    if (ids.length < count) return found;
    from = ids.at(-1)!;
  }
}

export async function prune(store: RedisStore, request: PruneRequest): Promise<number> {
  await store.checkIds({ threadId: request.threadId });
  checkPrune(request);
  return removeCheckpoints(store, request.threadId, (rows, headId) => planPrune(rows, headId, request));
}

export async function deleteRun(store: RedisStore, runId: string): Promise<void> {
  await store.checkIds({ runId });
  const run = await locateRun(store, runId);
  if (!run) return;
  const { threadId, token } = run;
  try {
    await removeCheckpoints(store, threadId, (rows, headId) => planRunRemoval(rows, headId, runId), runId);
  } catch (thrown) {
    // Ignore the error if another caller has already deleted the run.
    if (await readRecord(store, runId, threadId)) throw thrown;
  }
  await unindexRun(store, runId, threadId, token);
}

async function unindexRun(store: RedisStore, runId: string, threadId: string, token: string): Promise<void> {
  store.runThreads.delete(runId);
  await evict(store, threadId, [runId], { token });
}

export async function deleteThread(store: RedisStore, threadId: string, withRunId = ""): Promise<void> {
  await store.checkIds({ threadId });
  const run = withRunId === "" ? undefined : await locateRun(store, withRunId);
  const [verdict, found] = (await store.onThread(removeThread, threadId, ["", withRunId])) as readonly Reply[];
  if (verdict === "busy") checkIdle(threadId, String(found));
  if (run?.threadId === threadId) await unindexRun(store, withRunId, threadId, run.token);
  if (verdict === "deleted") await unindexThread(store, threadId, found as readonly string[]);
}

export async function touch(store: RedisStore, threadId: string, atMs: number): Promise<void> {
  await store.checkIds({ threadId });
  await store.onThread(touchScript, threadId, [String(atMs)]);
}

export async function expire(store: RedisStore, { beforeMs, limit }: ExpireRequest): Promise<readonly string[]> {
  checkLimit(limit, threadQueryMax);
  await store.ready();
  const removed: string[] = [];
  // Threads with an unfinished run stay in the index, so the next page must skip them.
  let busyCount = 0;
  for (;;) {
    const args = [String(beforeMs), String(busyCount), String(maxCandidates)];
    const found = (await store.onIndex(index.listUntouched, args, { trafficClass: "reads" })) as readonly string[];
    const ids = [...found].sort(compareCodePoints);
    for (let from = 0; from < ids.length; ) {
      const part = ids.slice(from, from + Math.min(sweepBatchSize, limit - removed.length));
      const verdicts = await Promise.all(part.map((threadId) => expireOne(store, threadId, beforeMs)));
      removed.push(...part.filter((_, at) => verdicts[at] === "deleted"));
      busyCount += verdicts.filter((verdict) => verdict === "busy").length;
      if (removed.length >= limit) return removed.sort(compareCodePoints);
      from += part.length;
    }
    if (ids.length < maxCandidates) return removed.sort(compareCodePoints);
  }
}

async function expireOne(
  store: RedisStore,
  threadId: string,
  beforeMs: number,
): Promise<"deleted" | "busy" | "reindexed"> {
  let lost = false;
  const onLost = () => {
    lost = true;
  };
  const reply = await store.onThread(removeThread, threadId, [String(beforeMs)], { onLost });
  const [verdict, found] = reply as readonly Reply[];
  if (verdict === "busy") return "busy";
  if (verdict === "recent" && found !== null) {
    await store.onIndex(index.touchThread, [threadId, String(found)]);
    return "reindexed";
  }
  // Clean up the index even if the thread was already deleted, by another caller or by an attempt whose reply was lost.
  await unindexThread(store, threadId, verdict === "deleted" ? (found as readonly string[]) : []);
  return verdict === "deleted" || lost ? "deleted" : "reindexed";
}

/** Removes a deleted thread from the index, and restores the entry if the thread was recreated concurrently. */
async function unindexThread(store: RedisStore, threadId: string, runs: readonly string[]): Promise<void> {
  for (const runId of runs) store.runThreads.delete(runId);
  await evict(store, threadId, runs);
  await store.onIndex(index.removeThread, [threadId]);
  const reply = (await store.onThread(reads.head, threadId, [])) as readonly Reply[];
  const touchedMs = reply[4];
  if (touchedMs !== null) await store.onIndex(index.touchThread, [threadId, String(touchedMs)]);
}

type Plan = (rows: readonly HistoryRow[], headId: string | null) => PrunePlan;

/**
 * Removes the checkpoints that `plan` selects and returns their count. The record of `runId` is deleted with the last
 * batch.
 */
async function removeCheckpoints(store: RedisStore, threadId: string, plan: Plan, runId = ""): Promise<number> {
  let hidden = 0;
  for (let tries = 0; tries < maxAttempts; tries++) {
    const headFields = (await store.onThread(removals.readPlanInputs, threadId, [])) as readonly (string | null)[];
    const [active = null, headId = null] = headFields.slice(4);
    checkIdle(threadId, active);
    const rows: CommitRow[] = [];
    for await (const page of readCommitPages(store, threadId, 0, Number.POSITIVE_INFINITY, false))
      rows.push(...page.rows);
    const pruning = plan(rows.map(historyRow), headId);
    const pruneId = store.ports.ids.next();
    const guard = [...headFields.slice(0, 4).map((field) => field ?? ""), pruneId];
    const removed = new Set([...pruning.removed, ...pruning.valuesOnly.keys()]);
    const toHide = rows.filter(({ hollow, seq }) => !hollow && removed.has(seq)).map(({ seq }) => String(seq));
    const done = await hide(store, threadId, guard, toHide, runId);
    hidden += done.hidden;
    if (!done.isComplete) continue;
    const last = toHide.length > 0 || runId !== "" ? pruneId : (headFields[3] ?? "");
    for (const part of toBatches(pruning.removed.map(String))) {
      await store.onThread(removals.drop, threadId, [last, ...part]);
    }
    await shrink(store, threadId, last, pruning);
    return hidden;
  }
  throw new AgentmaticError(
    "Unavailable",
    `Could not remove checkpoints: thread ${threadId} changed concurrently ${maxAttempts} times. Retry when it is idle.`,
  );
}

/** Hides checkpoints in batches, stopping early if the thread has changed since the plan was made. */
async function hide(
  store: RedisStore,
  threadId: string,
  guard: readonly string[],
  seqs: readonly string[],
  runId: string,
): Promise<{ readonly hidden: number; readonly isComplete: boolean }> {
  let hidden = 0;
  const all = toBatches(seqs);
  if (all.length === 0 && runId !== "") all.push([]);
  for (const [at, part] of all.entries()) {
    const last = at === all.length - 1;
    const reply = await store.onThread(removals.hide, threadId, [...guard, last ? runId : "", ...part]);
    const [verdict, active] = reply as readonly Reply[];
    if (verdict === "busy") checkIdle(threadId, String(active));
    if (verdict === "changed") return { hidden, isComplete: false };
    hidden += part.length;
  }
  return { hidden, isComplete: true };
}

/** Reduces pruned commits to the values that remaining checkpoints still reference. */
async function shrink(
  store: RedisStore,
  threadId: string,
  lastPrune: string,
  { valuesOnly }: PrunePlan,
): Promise<void> {
  if (valuesOnly.size === 0) return;
  for await (const { rows } of readCommitPages(store, threadId, 0, Number.POSITIVE_INFINITY, true)) {
    const args: string[] = [];
    for (const { seq, epoch, checkpoint } of rows) {
      const needs = valuesOnly.get(seq);
      if (!needs) continue;
      const retained = stripCheckpoint(checkpoint, needs);
      args.push(String(seq), encodeMeta(retained, epoch), packText(retained.values, retained.changes));
    }
    if (args.length > 0) await store.onThread(removals.shrink, threadId, [lastPrune, ...args]);
  }
}

async function* readCommitPages(
  store: RedisStore,
  threadId: string,
  afterSeq: number,
  limit: number,
  withValues: boolean,
) {
  let after = String(afterSeq);
  for (let found = 0; found < limit; ) {
    const args = [after, String(Math.min(maxRowsPerRead, limit - found)), withValues ? "1" : ""];
    const reply = (await store.onThread(reads.commits, threadId, args, { trafficClass: "reads" })) as readonly Reply[];
    const rows = (reply[0] as readonly Reply[]).map(toRow);
    yield { rows, writes: toWrites(reply[1] as readonly Reply[]) };
    found += rows.length;
    after = String(reply[2]);
    if (after === "") return;
  }
}

function toRow(reply: Reply): CommitRow {
  const [seq, stored, hollow, values] = reply as readonly (string | null)[];
  const { epoch, versions, checkpoint } = decodeMeta(stored!);
  const changed = values ? unpackText(values) : { values: {}, changes: {} };
  const changes = Object.keys(changed.changes).length === 0 ? {} : { changes: changed.changes };
  const whole = { ...checkpoint, ...versions, values: changed.values, ...changes };
  return { seq: Number(seq), epoch, hollow: hollow === "1", checkpoint: whole };
}

function historyRow({ seq, hollow, checkpoint }: CommitRow): HistoryRow {
  return { ...checkpoint, seq, hollow, atMs: checkpoint.atMs ?? 0 };
}

function toBatches(all: readonly string[]): string[][] {
  const count = Math.ceil(all.length / maxCommitsPerScript);
  return Array.from({ length: count }, (_, at) => all.slice(at * maxCommitsPerScript, (at + 1) * maxCommitsPerScript));
}

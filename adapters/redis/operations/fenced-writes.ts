/** Writes checkpoints and pending writes under a fence. */

import { invalid } from "../../../src/errors.ts";
import type { Pause } from "../../../src/run/store/wait-store-interface.ts";
import { validateDeltas } from "../../../src/storage/checkpoint/deltas/channel-commit-references.ts";
import type { Commit, TaskWrites, TaskWritesRequest, WriteResult } from "../../../src/storage/checkpoint/saver.ts";
import { checkSizes } from "../../../src/storage/checkpoint/size-limits.ts";
import { commitConflict, fencedOutResult, finishOfInactiveRun } from "../../../src/storage/checkpoint/store-errors.ts";
import { encodeBytes, packText } from "../codec/bytes-as-text.ts";
import { checkpointKey, encodeMeta, encodeMetaWithValues, encodeWrite, writeName } from "../codec/commits.ts";
import { encodePause } from "../codec/run-records.ts";
import { checkText } from "../codec/validate-values.ts";
import type { Reply } from "../connection/transport-interface.ts";
import { type FastPathCommit, isFastPathCommit, tipsOf } from "../lua/fast-path-thread-tip.ts";
import * as scripts from "../lua/thread-writes.ts";
import type { StoreContext } from "../store-context.ts";
import { addHint } from "./due-hints.ts";
import { ok, toFailedWrite } from "./fast-path-committer.ts";
import { releaseTokenInBackground } from "./runs.ts";

/** Commits can use any connection, because a thread has only one in flight at a time. */
const unordered = { trafficClass: "unordered" } as const;

export async function putWrites(
  store: StoreContext,
  { fence, writes, afterSeq = 0, afterWrites = [] }: TaskWritesRequest,
): Promise<WriteResult> {
  await store.ready();
  const tooBig = checkSizes({ writes });
  if (tooBig) throw tooBig;
  const args = [
    String(fence.epoch),
    fence.nonce,
    store.unfenced ? "1" : "",
    String(afterSeq),
    String(afterWrites.length),
    ...afterWrites.map(writeName),
    ...writeArguments(writes),
  ];
  return (await store.onThread(scripts.putWrites, fence.threadId, args)) === "ok" ? ok : fencedOutResult(fence);
}

/** A commit encoded as strings, so later changes to the caller's buffers cannot affect it. */
export interface EncodedCommit {
  /**
   * The hash field that maps the checkpoint ID to this commit. `name`, `meta` and `values` are "" if there is no
   * checkpoint; `values` is also "" if inlined in `meta`.
   */
  readonly name: string;
  readonly meta: string;
  readonly values: string;
  /** The run, status and outcome, if the commit ends or pauses the run. */
  readonly end: readonly string[] | undefined;
  /** The key-reply pairs of the consumed messages. */
  readonly consumed: readonly string[];
  /** The name-value pairs of the task writes. */
  readonly writes: readonly string[];
}

/** Commits through the fast path if possible, otherwise through the general script. Never rejects. */
export function commit(store: StoreContext, entry: Commit, encoded: EncodedCommit): Promise<WriteResult> {
  if (entry.finish?.pause)
    return commitPause(store, entry, encoded, entry.finish.runId, entry.finish.pause).catch(toFailedWrite);
  if (store.unfenced || !isFastPathCommit(entry)) return commitGeneral(store, entry, encoded);
  const fallback = () => commitGeneral(store, entry, encoded);
  const { threadId } = entry.fence;
  if (!entry.finish)
    return store.stepCommitter.commit(store.keys.thread(threadId).slice(1), stepArguments(entry, encoded), fallback);
  const ended = (token: string) => releaseTokenInBackground(store, entry.checkpoint.runId, threadId, token);
  return store.finalStepCommitter.commit(
    store.keys.thread(threadId),
    finalStepArguments(entry, encoded),
    fallback,
    ended,
  );
}

function stepArguments(entry: FastPathCommit, encoded: EncodedCommit): readonly string[] {
  const [before, after] = tipsOf(entry);
  const fields = fieldsOf(entry, encoded);
  const [writeName = "", write = ""] = encoded.writes;
  return [before, after, String(entry.checkpoint.atMs ?? 0), writeName, write, String(fields.length), ...fields];
}

function finalStepArguments(entry: FastPathCommit, encoded: EncodedCommit): readonly string[] {
  const { commitId, seq, checkpoint } = entry;
  const fields = fieldsOf(entry, encoded);
  const args = [tipsOf(entry)[0], commitId, String(seq), String(checkpoint.atMs ?? 0), checkpoint.checkpointId];
  return args.concat(encoded.end!, String(fields.length), fields);
}

/**
 * Returns the field-value pairs of a fast-path commit. The lookup field is omitted if the commit number can be derived
 * from the checkpoint ID (see `seqOf` in lua/helpers.ts).
 */
function fieldsOf({ seq, checkpoint }: FastPathCommit, { name, meta, values }: EncodedCommit): readonly string[] {
  const fields = [`m:${seq}`, meta];
  if (!checkpoint.checkpointId.endsWith(`.${seq - 1}`)) fields.push(name, String(seq));
  if (values !== "") fields.push(`v:${seq}`, values);
  return fields;
}

function commitGeneral(store: StoreContext, entry: Commit, encoded: EncodedCommit): Promise<WriteResult> {
  return runGeneralScript(store, entry, encoded, "").then(
    (verdict) => toWriteResult(store, entry, verdict),
    toFailedWrite,
  );
}

/** Writes the hint of the pause's due time, and then the commit. A run that turns out to be due at once needs an earlier hint. */
async function commitPause(
  store: StoreContext,
  entry: Commit,
  encoded: EncodedCommit,
  runId: string,
  pause: Pause,
): Promise<WriteResult> {
  const { threadId, epoch } = entry.fence;
  const { dueMs, scope, topics, seen, holdsThread } = pause;
  const pauseArg = JSON.stringify([
    ...encodePause(pause),
    topics.length > 0 ? String(seen) : "",
    holdsThread ? "1" : "",
  ]);
  if (dueMs !== undefined) await addHint(store, { runId, threadId, scope, dueMs, epoch });
  const verdict = await runGeneralScript(store, entry, encoded, pauseArg);
  if (verdict === "due") return commitPause(store, entry, encoded, runId, { ...pause, dueMs: 0 });
  const result = toWriteResult(store, entry, verdict);
  // "ok" means that an earlier call stored the commit, and that call may have found the run due at once.
  if (result.ok) store.dueTimes.announce(verdict === "ok" ? 0 : dueMs);
  return result;
}

function runGeneralScript(
  store: StoreContext,
  entry: Commit,
  encoded: EncodedCommit,
  pauseArg: string,
): Promise<Reply> {
  const script = store.unfenced ? scripts.commitUnfenced : scripts.commit;
  return store.onThread(script, entry.fence.threadId, generalArguments(entry, encoded, pauseArg), unordered);
}

function generalArguments(entry: Commit, encoded: EncodedCommit, pauseArg: string): readonly string[] {
  const { fence, expectedHead, commitId, seq, checkpoint } = entry;
  const { name, meta, values, end, consumed, writes } = encoded;
  const hasMore = end || consumed.length > 0 || writes.length > 0;
  const extraArgs = hasMore
    ? (end ?? ["", "", ""]).concat(pauseArg, String(consumed.length / 2), consumed, writes)
    : [];
  const args = [String(fence.epoch), fence.nonce, expectedHead ?? "", commitId, String(seq), name, meta, values];
  if (!checkpoint) return args.concat(["", "", "", ""], extraArgs);
  const { ns, checkpointId, runId, atMs = 0 } = checkpoint;
  return args.concat([ns, checkpointId, runId, String(atMs)], extraArgs);
}

function toWriteResult(store: StoreContext, entry: Commit, verdict: Reply): WriteResult {
  const { fence, finish } = entry;
  if (verdict === "fenced") return fencedOutResult(fence);
  if (verdict === "conflict") return { ok: false, error: commitConflict(entry) };
  if (verdict === "inactive") return { ok: false, error: finishOfInactiveRun(entry) };
  // A repeated commit returns no token. In that case a later listing cleans up the index.
  if (finish && Array.isArray(verdict))
    releaseTokenInBackground(store, finish.runId, fence.threadId, String(verdict[1]));
  return ok;
}

/**
 * @throws `InvalidArgument` for a field that cannot be stored, or `StateNotSerializable` if the commit is too large.
 */
export function encodeCommit(entry: Commit, mayInline: boolean): EncodedCommit {
  const { fence, commitId, seq, checkpoint, finish } = entry;
  if (commitId === "") throw invalid("commitId", "must not be empty");
  checkText("commitId", commitId);
  const error = checkSizes(entry) ?? (checkpoint && validateDeltas(checkpoint, seq));
  if (error) throw error;
  const end = finish && [finish.runId, finish.status, JSON.stringify(finish.outcome)];
  const consumed = entry.consumed?.flatMap(({ key, reply }) => [key, reply ? encodeBytes(reply) : ""]) ?? [];
  const writes = entry.writes ? writeArguments(entry.writes) : [];
  if (!checkpoint) return { name: "", meta: "", values: "", end, consumed, writes };
  checkText("checkpoint.ns", checkpoint.ns);
  checkText("checkpoint.checkpointId", checkpoint.checkpointId);
  checkText("checkpoint.parentId", checkpoint.parentId ?? "");
  checkText("checkpoint.runId", checkpoint.runId);
  const { values, changes = {} } = checkpoint;
  const isEmpty = Object.keys(values).length === 0 && Object.keys(changes).length === 0;
  const packed = isEmpty ? "" : packText(values, changes);
  const name = `n:${checkpointKey(checkpoint)}`;
  if (!mayInline) return { name, meta: encodeMeta(checkpoint, fence.epoch), values: packed, end, consumed, writes };
  const { meta, values: separateValues } = encodeMetaWithValues(checkpoint, fence.epoch, packed);
  return { name, meta, values: separateValues, end, consumed, writes };
}

function writeArguments(writes: readonly TaskWrites[]): string[] {
  return writes.flatMap((write) => {
    const { ns, checkpointId, taskId, path } = write;
    for (const [field, text] of Object.entries({ ns, checkpointId, taskId, path })) checkText(`writes.${field}`, text);
    return [writeName(write), encodeWrite(write)];
  });
}

/** Writes checkpoints and pending writes under a fence. */

import { invalid } from "../../../src/errors.ts";
import { validateDeltas } from "../../../src/storage/checkpoint/deltas/channel-commit-references.ts";
import type { Commit, TaskWrites, TaskWritesRequest, WriteResult } from "../../../src/storage/checkpoint/saver.ts";
import { checkSizes } from "../../../src/storage/checkpoint/size-limits.ts";
import { commitConflict, fencedOutResult, finishOfInactiveRun } from "../../../src/storage/checkpoint/store-errors.ts";
import { packText } from "../codec/bytes-as-text.ts";
import { checkpointKey, encodeMeta, encodeMetaWithValues, encodeWrite, writeName } from "../codec/commits.ts";
import { checkText } from "../codec/validate-values.ts";
import type { Reply } from "../connection/transport-interface.ts";
import { type FastPathCommit, isFastPathCommit, tipsOf } from "../lua/fast-path-thread-tip.ts";
import * as scripts from "../lua/thread-writes.ts";
import type { StoreContext } from "../store-context.ts";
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
  /** Script arguments for the run's outcome and the task writes. */
  readonly extraArgs: readonly string[];
}

/** Commits through the fast path if possible, otherwise through the general script. Never rejects. */
export function commit(store: StoreContext, entry: Commit, encoded: EncodedCommit): Promise<WriteResult> {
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
  // The pending writes follow the three arguments for the run's outcome.
  const [writeName = "", write = ""] = encoded.extraArgs.slice(3);
  return [before, after, String(entry.checkpoint.atMs ?? 0), writeName, write, String(fields.length), ...fields];
}

function finalStepArguments(entry: FastPathCommit, encoded: EncodedCommit): readonly string[] {
  const { commitId, seq, checkpoint } = entry;
  const fields = fieldsOf(entry, encoded);
  const args = [tipsOf(entry)[0], commitId, String(seq), String(checkpoint.atMs ?? 0), checkpoint.checkpointId];
  return args.concat(encoded.extraArgs, String(fields.length), fields);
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
  const script = store.unfenced ? scripts.commitUnfenced : scripts.commit;
  return store
    .onThread(script, entry.fence.threadId, generalArguments(entry, encoded), unordered)
    .then((verdict) => toWriteResult(store, entry, verdict), toFailedWrite);
}

function generalArguments(entry: Commit, { name, meta, values, extraArgs }: EncodedCommit): readonly string[] {
  const { fence, expectedHead, commitId, seq, checkpoint } = entry;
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
  const { fence, commitId, seq, checkpoint, writes, finish } = entry;
  if (commitId === "") throw invalid("commitId", "must not be empty");
  checkText("commitId", commitId);
  const error = checkSizes(entry) ?? (checkpoint && validateDeltas(checkpoint, seq));
  if (error) throw error;
  const end = finish ? [finish.runId, finish.status, JSON.stringify(finish.outcome)] : ["", "", ""];
  const extraArgs = finish || writes?.length ? [...end, ...writeArguments(writes ?? [])] : [];
  if (!checkpoint) return { name: "", meta: "", values: "", extraArgs };
  checkText("checkpoint.ns", checkpoint.ns);
  checkText("checkpoint.checkpointId", checkpoint.checkpointId);
  checkText("checkpoint.parentId", checkpoint.parentId ?? "");
  checkText("checkpoint.runId", checkpoint.runId);
  const { values, changes = {} } = checkpoint;
  const isEmpty = Object.keys(values).length === 0 && Object.keys(changes).length === 0;
  const packed = isEmpty ? "" : packText(values, changes);
  const name = `n:${checkpointKey(checkpoint)}`;
  if (!mayInline) return { name, meta: encodeMeta(checkpoint, fence.epoch), values: packed, extraArgs };
  const { meta, values: separateValues } = encodeMetaWithValues(checkpoint, fence.epoch, packed);
  return { name, meta, values: separateValues, extraArgs };
}

function writeArguments(writes: readonly TaskWrites[]): string[] {
  return writes.flatMap((write) => {
    const { ns, checkpointId, taskId, path } = write;
    for (const [field, text] of Object.entries({ ns, checkpointId, taskId, path })) checkText(`writes.${field}`, text);
    return [writeName(write), encodeWrite(write)];
  });
}

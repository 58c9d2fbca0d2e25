/**
 * Admits a run in two steps: write the run object, then add the run to the thread's head, which is the commit point.
 * Admitting the run again completes a partial admission (P12 in docs/internals/protocol.md), or rolls it back if the
 * input differs. Rollbacks also go through the head, because several processes may be completing the same admission.
 */

import { AgentmaticError } from "../../../src/errors.ts";
import { checkStoreRegion } from "../../../src/run/residency/enforcement-points.ts";
import type { RunRecord } from "../../../src/run/run-record.ts";
import type { Admission, Admitted } from "../../../src/run/store/run-store-interface.ts";
import { runIdReused, threadBusy } from "../../../src/storage/checkpoint/store-errors.ts";
import type { ThreadHeadObject } from "../format/thread-head-object.ts";
import {
  type AdmitRunOptions,
  admitRun,
  findRunView,
  type HeadRunView,
  isDeleted,
  revokeAdmission,
  StaleReadError,
} from "../head/head-changes.ts";
import { copySpec, type LoadedRunObject, type RunObject } from "../run-object-store.ts";
import type { StoreContext } from "../store-context.ts";
import { maxConflictAttempts } from "./retry-on-conflict.ts";
import { findRun, toRecord } from "./runs.ts";

/** Signals that admission needs a new token, because a concurrent deletion may still target the current one. */
class TokenSpentError extends StaleReadError {}

const emptyBody = new Uint8Array(0);

export async function admit(store: StoreContext, admission: Admission): Promise<Admitted> {
  const { runId, threadId } = admission.spec;
  await store.checkIds({ threadId, runId });
  checkStoreRegion(admission.spec.residency, (await store.ready()).region);
  let token = store.ids.next();
  let isFresh = true;
  for (let tries = 0; tries < maxConflictAttempts; tries++) {
    try {
      return await tryToAdmit(store, admission, token, isFresh);
    } catch (thrown) {
      if (!(thrown instanceof StaleReadError)) throw thrown;
      isFresh = thrown instanceof TokenSpentError;
      if (!isFresh) continue;
      await store.client.delete([store.keys.liveRun(runId, token)]);
      token = store.ids.next();
    }
  }
  throw new AgentmaticError(
    "Unavailable",
    `Could not admit run ${runId}: its thread changed concurrently ${maxConflictAttempts} times. Retry later.`,
  );
}

/** `isFresh` is true if no earlier attempt used this token. */
async function tryToAdmit(
  store: StoreContext,
  admission: Admission,
  token: string,
  isFresh: boolean,
): Promise<Admitted> {
  const { spec, coordinator, whenBusy } = admission;
  const { runId, threadId } = spec;
  const { heads, runObjects, client, keys } = store;
  let thread = await heads.readCached(threadId);
  if (whenBusy === "reject" && thread && thread.activeRun !== null) {
    // Check before writing, so that a rejected run leaves nothing behind. Resubmitting an existing run is not rejected.
    const existing = await runObjects.read(runId);
    if (existing && (await isCurrent(store, existing))) return joinExisting(store, admission, existing, thread.nextPos);
    thread = await heads.read(threadId);
    if (thread && findRunView(thread, runId)) throw new StaleReadError();
    if (thread && thread.activeRun !== null) {
      throw threadBusy(threadId, thread.activeRun);
    }
  }
  const life = thread?.life ?? 1;
  const since = thread?.nextPos ?? 1;
  const object: RunObject = { spec, token, life, ...store.oldRecords.stamp };
  const [etag] = await Promise.all([
    runObjects.write(object, undefined),
    client.put(keys.liveRun(runId, token), emptyBody),
  ]);
  if (etag === undefined) {
    const existing = await runObjects.read(runId);
    if (!existing) throw new StaleReadError();
    const current = await isCurrent(store, existing);
    if (current && existing.token !== token) {
      // The marker is safe to delete because no other process knows this token.
      await client.delete([keys.liveRun(runId, token)]);
      return joinExisting(store, admission, existing, since);
    }
    if (current && existing.end) return { record: await requireRun(store, runId), created: true };
    // Deletions identify runs by token, so a token that may have been used cannot be reused.
    if (!current && (existing.token === token || !isFresh)) throw new TokenSpentError();
    if (!current && (await runObjects.write(object, existing)) === undefined) throw new StaleReadError();
  }
  return { record: await completeAdmission(store, object, { coordinator, whenBusy, since }), created: true };
}

/**
 * Returns the existing run or completes its partial admission. `since` is the log position from before the run object
 * was read.
 */
async function joinExisting(
  store: StoreContext,
  admission: Admission,
  existing: LoadedRunObject,
  since: number,
): Promise<Admitted> {
  const { spec, coordinator, whenBusy } = admission;
  const record = await findRun(store, spec.runId);
  if (record && record.spec.inputHash !== spec.inputHash) {
    throw runIdReused(spec.runId);
  }
  if (record) return { record, created: false };
  // Compare the thread ID too: the hash may not cover it, and `since` is valid only for this thread.
  if (existing.spec.inputHash !== spec.inputHash || existing.spec.threadId !== spec.threadId) {
    await rollBackCompetitor(store, existing);
    throw new StaleReadError();
  }
  await store.client.put(store.keys.liveRun(spec.runId, existing.token), emptyBody);
  return { record: await completeAdmission(store, existing, { coordinator, whenBusy, since }), created: false };
}

/** Adds the run to the thread's head, and rolls the admission back if the thread rejects it. */
async function completeAdmission(
  store: StoreContext,
  { spec, token, life }: RunObject,
  options: Pick<AdmitRunOptions, "coordinator" | "whenBusy" | "since">,
): Promise<RunRecord> {
  try {
    return toRecord(
      copySpec(spec),
      await store.heads.change(spec.threadId, admitRun({ spec, token, life, ...options })),
    );
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "ThreadBusy", "ResourceExhausted")) throw thrown;
    const view = await rollBack(store, { spec, token, life }, options.since);
    if (view) return toRecord(copySpec(spec), view);
    throw thrown;
  }
}

/** Rolls back another caller's partial admission, possibly on a different thread, unless it has completed. */
async function rollBackCompetitor(store: StoreContext, { spec, token }: RunObject): Promise<void> {
  const thread = await store.heads.read(spec.threadId);
  if (thread && findRunView(thread, spec.runId, token)) return;
  // Read this after the head: an outcome that has left the head is already in the run object.
  const partial = await store.runObjects.read(spec.runId);
  if (partial?.token === token && !partial.gone && !partial.end) await rollBack(store, partial, thread?.nextPos ?? 1);
}

/** Rolls back a partial admission. Returns the run instead if another process completed it first. */
async function rollBack(
  store: StoreContext,
  { spec, token, life }: RunObject,
  since: number,
): Promise<HeadRunView | undefined> {
  const { runId, threadId } = spec;
  const { heads, runObjects, client, keys } = store;
  const before = (await heads.readCached(threadId))?.deletedRun;
  if (before) await runObjects.writeTombstone(before);
  const view = await heads.change(threadId, revokeAdmission({ threadId, runId, token, life, since, before }));
  if (view) return view;
  await runObjects.writeTombstone({ runId, token });
  await client.delete([keys.liveRun(runId, token)]);
  return undefined;
}

/** Returns false if the run or its thread was deleted, which frees the run ID. */
async function isCurrent(store: StoreContext, { spec, life, token, gone }: LoadedRunObject): Promise<boolean> {
  if (gone) return false;
  const thread: ThreadHeadObject | undefined = await store.heads.read(spec.threadId);
  return (thread?.life ?? 1) === life && !(thread && isDeleted(thread, token));
}

async function requireRun(store: StoreContext, runId: string): Promise<RunRecord> {
  const record = await findRun(store, runId);
  if (!record) throw new StaleReadError();
  return record;
}

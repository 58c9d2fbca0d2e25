/**
 * A hosted LangGraph.js graph keeps its own checkpoints in a second thread, `lg/<id>`, called the companion. A store treats
 * the two as unrelated threads. This module decides when a companion belongs to a thread, and what reading, listing, deleting
 * and expiring the thread mean for its companion.
 *
 * A matching ID does not prove that they belong together: an application may use `AgentmaticSaver` on a thread ID that a
 * native graph also uses.
 */

import { AgentmaticError } from "../../../errors.ts";
import { zoned, zoneOf } from "../../../run/ids.ts";
import { zoneStores } from "../../../run/store/document-index.ts";
import {
  fromCompanionId,
  isHostedClaim,
  langgraphPrefix,
  toCompanionIdIfValid,
} from "../../../run/store/langgraph-thread-ids.ts";
import { eachRun, maxRunsPerQuery } from "../../../run/store/run-store-interface.ts";
import { isPublished } from "../format/hosted-graph-checkpoint-copy.ts";
import { hasRunsOrState } from "../read/has-runs-or-state.ts";
import type { Checkpoint, Saver, ThreadHead } from "../saver.ts";
import { hasWrapperChannels } from "./legacy-wrapper-state.ts";

export interface CompanionToRead {
  readonly threadId: string;
  readonly latestCheckpointId: string | null;
  /** Whether the run's thread has the latest state, or is about to get it from a worker. */
  readonly isPublished: boolean;
}

/** A worker publishes a companion's checkpoint to the run's thread well within this time. */
const maxPublishDelayMs = 60_000;
const lastCodePoint = "\u{10FFFF}";

/** Whether a run of a LangGraph.js graph wrote this checkpoint to its own thread. */
export function isLangGraphCheckpoint(checkpoint: Checkpoint): boolean {
  return isPublished(checkpoint) || hasWrapperChannels(checkpoint.versions);
}

/** Returns the thread's ID and the ID that its companion would have, without asking the store. */
export function withCompanionId(threadId: string): string[] {
  const companionId = toCompanionIdIfValid(threadId);
  return companionId === undefined ? [threadId] : [threadId, companionId];
}

/** Returns the IDs of the threads that a run needs in order to continue from this checkpoint. */
export function threadsNeededFor(checkpoint: Checkpoint): string[] {
  return isLangGraphCheckpoint(checkpoint) ? withCompanionId(checkpoint.threadId) : [checkpoint.threadId];
}

/** Finds the LangGraph.js thread of the same name, whether or not a hosted graph has ever run on `threadId`. */
export async function findCompanionByName(
  saver: Saver,
  threadId: string,
): Promise<{ readonly threadId: string; readonly head: ThreadHead } | undefined> {
  const companionId = toCompanionIdIfValid(threadId);
  if (companionId === undefined) return undefined;
  const head = await saver.head(companionId);
  return head && { threadId: companionId, head };
}

/** Returns the companion's ID, or undefined unless a hosted graph wrote the thread's latest checkpoint. */
export async function findCompanionThread(saver: Saver, threadId: string): Promise<string | undefined> {
  if (fromCompanionId(threadId) !== undefined) return undefined;
  const stored = await saver.get(threadId, "");
  if (!stored || !isLangGraphCheckpoint(stored.checkpoint)) return undefined;
  return (await findCompanionByName(saver, threadId))?.threadId;
}

/**
 * Finds the companion in which a read of the thread continues. An imported thread has one, but no checkpoint of its own. The
 * caller must check the companion's residency rule.
 *
 * @param known The thread's latest checkpoint, if the caller has read it.
 */
export async function findCompanionToRead(
  saver: Saver,
  threadId: string,
  known: Checkpoint | undefined,
): Promise<CompanionToRead | undefined> {
  const companion = await findCompanionByName(saver, threadId);
  if (!companion) return undefined;
  const latest = known ?? (await saver.get(threadId, ""))?.checkpoint;
  if (latest && !isLangGraphCheckpoint(latest)) return undefined;
  const isCurrent = latest?.checkpointId === companion.head.checkpointId || isHostedClaim(companion.head.runId);
  return {
    threadId: companion.threadId,
    latestCheckpointId: companion.head.checkpointId,
    isPublished: latest !== undefined && isPublished(latest) && isCurrent,
  };
}

/** Finds the checkpoint to fork from, and a run that knows its graph. Throws `NotFound`. */
export async function findForkSource(
  saver: Saver,
  threadId: string,
  checkpointId?: string,
): Promise<Pick<Checkpoint, "checkpointId" | "runId">> {
  const companion = await findCompanionThread(saver, threadId);
  const stored = await saver.get(companion ?? threadId, "", checkpointId);
  const runId = companion ? (await saver.head(threadId))?.runId : stored?.checkpoint.runId;
  if (!stored || !runId) throw new AgentmaticError("NotFound", `thread ${threadId} has no checkpoint to fork from`);
  return { checkpointId: stored.checkpoint.checkpointId, runId };
}

/** Returns the cursor from which a listing of threads continues. One cursor skips all of a zone's companions. */
export function skipCompanions(lastThreadId: string): string {
  const end = zoned(zoneOf(lastThreadId), langgraphPrefix + lastCodePoint);
  return fromCompanionId(lastThreadId) === undefined || lastThreadId.startsWith(end) ? lastThreadId : end;
}

/** Returns the ID of the companion that is deleted with the thread. With `byName`, a matching ID is enough. */
export async function findCompanionToDelete(
  saver: Saver,
  threadId: string,
  byName = false,
): Promise<string | undefined> {
  const companionId = toCompanionIdIfValid(threadId);
  if (companionId === undefined || !(await hasRunsOrState(saver, companionId))) return undefined;
  // A thread has no checkpoint of its own if it was imported, if its first hosted run failed, or if it is partly deleted.
  if (byName || !(await saver.head(threadId))?.checkpointId) return companionId;
  return await findCompanionThread(saver, threadId);
}

/** Returns the ID of the companion's current checkpoint, or null if there is none. */
export async function readCompanionCheckpointId(saver: Saver, threadId: string): Promise<string | null> {
  return (await findCompanionByName(saver, threadId))?.head.checkpointId ?? null;
}

/** Deletes the companion of a deleted thread, unless it has moved on from `checkpointId`. Throws `ThreadBusy`. */
export async function deleteCompanionIfAt(saver: Saver, threadId: string, checkpointId: unknown): Promise<void> {
  const companionId = toCompanionIdIfValid(threadId);
  if (companionId && checkpointId === (await readCompanionCheckpointId(saver, threadId)))
    await saver.deleteThread(companionId);
}

/** Postpones the expiry of a thread and of its companion. */
export async function touchThread(saver: Saver, threadId: string, atMs: number): Promise<void> {
  for (const id of withCompanionId(threadId).toReversed()) await saver.touch(id, atMs);
}

/** Postpones the expiry of companions whose run is still waiting, or ended before its first step, and so wrote nothing there. */
export async function refreshCompanions(saver: Saver, beforeMs: number, nowMs: number): Promise<void> {
  const statuses = ["queued", "running", "failed", "cancelled", "dead"] as const;
  for (const store of zoneStores(saver)) {
    const after = zoned((await store.identity()).zone, langgraphPrefix);
    const [first = ""] = await store.threads({ after, limit: 1 });
    if (fromCompanionId(first) === undefined) continue;
    for await (const { spec, active } of eachRun(store, { statuses, limit: maxRunsPerQuery, omitInput: true })) {
      const companionId = toCompanionIdIfValid(spec.threadId);
      const usedAtMs = active ? nowMs : spec.createdAtMs;
      if (companionId && usedAtMs >= beforeMs) await store.touch(companionId, usedAtMs);
    }
  }
}

/**
 * Returns the thread that must expire together with `expiredId`. If the cutoff fell between a companion's last checkpoint and
 * its published copy, the thread would otherwise show state that no run can load.
 */
export async function findThreadOfExpiredCompanion(
  saver: Saver,
  expiredId: string,
  beforeMs: number,
): Promise<string | undefined> {
  const threadId = fromCompanionId(expiredId);
  if (threadId === undefined) return undefined;
  const { checkpoint } = (await saver.get(threadId, "")) ?? {};
  if (!checkpoint || !isLangGraphCheckpoint(checkpoint)) return undefined;
  const delayMs = (checkpoint.atMs ?? 0) - beforeMs;
  const straddlesCutoff = delayMs >= 0 && delayMs < maxPublishDelayMs;
  return straddlesCutoff && !(await hasRunsOrState(saver, expiredId)) ? threadId : undefined;
}

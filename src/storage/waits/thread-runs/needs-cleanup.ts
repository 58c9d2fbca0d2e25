/** A coordinator ends a queued run by itself, unless a worker has to call the graph's cleanup handler first. */

import { isPoison } from "../../../run/lifecycle/state-transitions.ts";
import { currentGraph, type RunState } from "../../../run/run-record.ts";
import type { RunSummary } from "../../../run/run-summary.ts";
import { storeOf } from "../../../run/store/document-index.ts";
import { isUnreadable } from "../../../run/store/document-scans-and-updates.ts";
import { type CatalogEntry, indexOfVersion, readCatalog } from "../../../run/versions/graph-version-catalog.ts";
import type { Saver } from "../../checkpoint/saver.ts";

/** Whether any node may have executed for this run, or for the work that it resumes. */
export function hasBegunWork({ spec, state }: RunSummary): boolean {
  return spec.kind === "resume" || (spec.kind === "input" && state.claimSeq !== null);
}

export async function needsCleanup(saver: Saver, record: RunSummary): Promise<boolean> {
  if (!hasBegunWork(record)) return false;
  return record.spec.cleanup === true || (await readCatalogEntry(saver, record))?.cleanup === true;
}

/**
 * Whether the run must end as `dead` instead of being handed off as `next`. A run that has used up its attempts gets one more if
 * it needs its cleanup. That attempt only calls the handler, and keeps the thread and the permits until it has (P14).
 */
export async function mustDeadLetter(saver: Saver, run: RunSummary, next: RunState): Promise<boolean> {
  const { runId, kind, threadId, maxAttempts } = run.spec;
  if (!isPoison(next, maxAttempts)) return false;
  if (next.poison > maxAttempts || !(await needsCleanup(saver, run))) return true;
  const hasChangedThread = kind === "resume" || run.state.woken || (await saver.head(threadId))?.runId === runId;
  return !hasChangedThread;
}

export async function readCatalogEntry(saver: Saver, record: RunSummary): Promise<CatalogEntry | undefined> {
  const { name, version } = currentGraph(record);
  try {
    const catalog = await readCatalog(storeOf<Saver>(saver, record.spec.threadId), name);
    return catalog[indexOfVersion(catalog, version)];
  } catch (thrown) {
    if (isUnreadable(thrown)) return undefined;
    throw thrown;
  }
}

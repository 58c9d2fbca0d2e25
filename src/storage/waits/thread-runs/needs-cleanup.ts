/** A coordinator ends a queued run by itself, unless a worker has to call the graph's cleanup handler first. */

import { currentGraph } from "../../../run/run-record.ts";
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

/** Whether the run is a dead letter whose cleanup handler has to be called. A cleanup that is itself dead-lettered gets no other. */
export async function isDeadLetterWithCleanup(saver: Saver, run: RunSummary): Promise<boolean> {
  if (run.state.status !== "dead" || !(await needsCleanup(saver, run))) return false;
  const { runId, kind, threadId, chain } = run.spec;
  const hasChangedThread = kind === "resume" || (await saver.head(threadId))?.runId === runId;
  const before = chain?.link === "wake" ? await saver.getRun(chain.after, { omitInput: true }) : undefined;
  return hasChangedThread && before?.state.status !== "dead";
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

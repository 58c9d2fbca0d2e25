/** Pages through the work that may be waiting: first the paused runs, and then the child logs. */

import { isStrayWake, wakeRunId } from "../../run/chain-links.ts";
import type { ParentRef, RunRecord } from "../../run/run-record.ts";
import type { ThreadTimer, Timer } from "../../run/store/timer-documents.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { eachParent } from "../../storage/waits/children/each-parent.ts";

/** What to look at, named as its timer would name it. */
export type Subject = Timer | ThreadTimer;

export interface ScanPosition {
  readonly afterRunId?: string;
  /** Set once all runs have been read. */
  readonly afterParent?: ParentRef;
}

export interface ScanPage {
  readonly subjects: readonly Subject[];
  /** The number of runs and logs that were read. */
  readonly count: number;
  /** Absent on the last page. */
  readonly next?: ScanPosition;
}

const runsPerPage = 50;
/** A log takes more reads than a run. */
const logsPerPage = 10;

export async function readScanPage(store: Saver, { afterRunId = "", afterParent }: ScanPosition): Promise<ScanPage> {
  // A store without indexes would read any number of records to fill a filtered page.
  const filter = store.searchIndex ? { statuses: ["interrupted"] as const } : {};
  const runs = afterParent
    ? []
    : await store.listRuns({ ...filter, after: afterRunId, limit: runsPerPage, strict: false, omitInput: true });
  const byId = new Map(runs.map((run) => [run.spec.runId, run]));
  const isWoken = (run: RunRecord, wakeRun = byId.get(wakeRunId(run.spec.runId))) =>
    wakeRun && !isStrayWake(run, wakeRun);
  const subjects: Subject[] = runs
    .filter((run) => run.state.status === "interrupted" && !isWoken(run))
    .map(({ spec: { runId, threadId } }) => ({ runId, threadId }));
  let count = runs.length;
  if (count === runsPerPage) return { subjects, count, next: { afterRunId: runs.at(-1)!.spec.runId } };
  for await (const parent of eachParent(store, undefined, afterParent)) {
    subjects.push({ threadId: parent.threadId, childrenOf: parent.runId });
    if (++count === runs.length + logsPerPage) return { subjects, count, next: { afterParent: parent } };
  }
  return { subjects, count };
}

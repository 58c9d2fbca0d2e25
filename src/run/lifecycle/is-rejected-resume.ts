import type { RunRecord } from "../run-record.ts";

/**
 * A resume that finds no run to continue gets a record of its own. If its answer is then rejected, its caller has got the error and
 * the thread is as it was, so lists and statistics leave the record out.
 */
export function isRejectedResume({ state }: Pick<RunRecord, "state">): boolean {
  return state.status === "failed" && state.outcome?.skipped === true;
}

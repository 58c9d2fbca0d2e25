import { lastTicketOf } from "../../../run/former-records.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { mayChangeThread, readLastAdmitted, readThreadRuns } from "./read-current-run.ts";

/** Whether the run has failed and newer input has gone to its thread since, so that it needs no retry. */
export async function isFailureReplaced(saver: Saver, run: RunRecord): Promise<boolean> {
  const { spec, state } = run;
  if (state.status !== "failed" && state.status !== "dead") return false;
  if ((await readLastAdmitted(saver, spec.threadId))?.ticket === run.ticket) return false;
  const ticket = lastTicketOf(run);
  const others = await readThreadRuns(saver, spec.threadId);
  return others.some((other) => other.ticket > ticket && other.spec.kind !== "update" && mayChangeThread(other));
}

import { lastTicketOf } from "../../../run/former-records.ts";
import { noteOf, type RunRecord } from "../../../run/run-record.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { mayChangeThread, readThreadRuns } from "./read-current-run.ts";

/** Returns the ID of the run that has replaced this one: a later run of its key, or else the next input on its thread. */
export async function findReplacement(saver: Saver, run: RunRecord): Promise<string | undefined> {
  const { isReplaced, replacedBy } = noteOf(run.state);
  if (isReplaced) return replacedBy;
  const later = (await readThreadRuns(saver, run.spec.threadId)).filter(
    (other) => other.ticket > lastTicketOf(run) && other.spec.kind !== "update" && mayChangeThread(other),
  );
  return later.sort((a, b) => a.ticket - b.ticket)[0]?.spec.runId;
}

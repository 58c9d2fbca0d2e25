/**
 * Notes which runs the tasks of a run are waiting for, so that a holder which waits for that run can lend them its permit. A note is a
 * reminder for the next full minute. A coordinator deletes it then, so a crash leaves nothing behind.
 */

import { zoneOf } from "../../../run/ids.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import { storeOf } from "../../../run/store/document-index.ts";
import { eachDocument, putIfAbsent } from "../../../run/store/document-scans-and-updates.ts";
import type { DocumentStore } from "../../../run/store/document-store-interface.ts";
import { decodeReminder, encodeReminder, remindersAt } from "./line-documents.ts";

const periodMs = 60_000;

/** Returns the note's key. A task that is still waiting must repeat this several times a minute. */
export async function noteAwaitedRun(
  store: DocumentStore,
  runId: string,
  awaits: string,
  nowMs: number,
): Promise<string> {
  const note = encodeReminder({ runId, awaits }, endOfPeriodMs(nowMs), { next: () => hashJson(awaits, 12) });
  await putIfAbsent(store, note);
  return note.key;
}

/** Leaves out the runs of other zones, which have separate permits. */
export async function listAwaitedRuns(store: DocumentStore, runId: string, nowMs: number): Promise<string[]> {
  const ids: string[] = [];
  for await (const document of eachDocument(storeOf(store, runId), remindersAt(runId, endOfPeriodMs(nowMs)))) {
    const { awaits } = decodeReminder(document) as { readonly awaits?: string };
    if (awaits !== undefined && zoneOf(awaits) === zoneOf(runId)) ids.push(awaits);
  }
  return ids;
}

function endOfPeriodMs(nowMs: number): number {
  return (Math.floor(nowMs / periodMs) + 1) * periodMs;
}

/** Explains why a record waits in a line. */

import type { Clock } from "../../../../ports.ts";
import type { RunWait } from "../../../../run/api/runs-api.ts";
import { placesOf, startMsOf } from "../../../../run/run-places.ts";
import type { Place, RunRecord } from "../../../../run/run-record.ts";
import type { DocumentStore } from "../../../../run/store/document-store-interface.ts";
import { readHolders } from "../../../../storage/waits/lines/line-documents.ts";

export async function explainLineWait(store: DocumentStore, record: RunRecord, clock: Clock): Promise<RunWait> {
  const untilMs = startMsOf(record);
  if (untilMs > clock.wallMs())
    return { reason: "start", message: `The run is delayed until ${new Date(untilMs).toISOString()}.`, untilMs };
  const [first, second] = placesOf(record);
  const { isKey, name, limit, perMs } = second ? (await findBlockingPlace(store, record)).place : first!;
  if (perMs)
    return { reason: "limit", message: `Workflow "${name}" has reached its throttle of ${limit} in ${perMs} ms.` };
  return isKey
    ? { reason: "key", message: `An earlier run of workflow "${name}" with the same key has not finished.` }
    : { reason: "limit", message: `"${name}" has reached its concurrency limit of ${limit}.` };
}

/** Returns the first place whose permit the record lacks, or else its last. A delayed run has not entered its second line yet. */
export async function findBlockingPlace(
  store: DocumentStore,
  record: RunRecord,
  isDelayed = false,
): Promise<{ readonly place: Place; readonly holders: readonly string[] }> {
  const places = placesOf(record);
  for (let index = 0; ; index++) {
    const place = places[index]!;
    const holders = await readHolders(store, place.line);
    if (isDelayed || index === places.length - 1 || !holders.includes(record.spec.runId)) return { place, holders };
  }
}

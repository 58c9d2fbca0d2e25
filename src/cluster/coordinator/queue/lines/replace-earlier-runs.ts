/** Implements `debounceMs` and `whenBusy: "interrupt"`, with which a new run cancels earlier runs of its key. */

import { addNote } from "../../../../run/lifecycle/state-transitions.ts";
import { placesOf } from "../../../../run/run-places.ts";
import type { RunRecord } from "../../../../run/run-record.ts";
import { listKeyRuns } from "../../../../storage/waits/lines/list-key-runs.ts";
import type { Lines } from "./lines.ts";

/**
 * Call this once the record's entry is stored, so that of two concurrent runs at least one sees the other. Returns the record, with the
 * start time of the burst that it continues, or undefined if a later run has replaced it.
 */
export async function replaceEarlierRuns(lines: Lines, record: RunRecord): Promise<RunRecord | undefined> {
  const { saver, ports } = lines;
  const { runId } = record.spec;
  const [own, limit] = placesOf(record);
  let { latestMs = Number.POSITIVE_INFINITY } = own!;
  // Runs are cancelled newest first, so that cancelling one does not pass the permit to the next.
  for (const other of (await listKeyRuns(saver, own!.line)).reverse()) {
    const [id, [place]] = [other.spec.runId, placesOf(other)];
    if (!place || id === runId) continue;
    if (place.position > own!.position || (place.position === own!.position && id > runId)) {
      if (place.replaces && (await lines.replace(record, "waiting"))) return undefined;
    } else if (await lines.replace(other, own!.replaces!)) latestMs = Math.min(latestMs, place.latestMs ?? latestMs);
  }
  if (own!.latestMs === undefined || latestMs === own!.latestMs) return record;
  const startMs = Math.min(own!.startMs!, latestMs);
  // The position in the limit's line moves forward too, or a long burst would keep sending its run to the end of that line.
  const behind = limit ? [{ ...limit, position: Math.min(limit.position, Math.floor(startMs) * 1_000) }] : [];
  const places = [{ ...own!, startMs, latestMs }, ...behind];
  return await saver.updateRun(runId, addNote(record, { places }, ports.clock.wallMs()));
}

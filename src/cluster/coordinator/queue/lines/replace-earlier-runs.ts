/** Implements `debounceMs` and `whenBusy: "interrupt"`, with which a new run cancels earlier runs of its key. */

import { linkKindOf } from "../../../../run/chain-links.ts";
import { addNote } from "../../../../run/lifecycle/state-transitions.ts";
import { placesOf } from "../../../../run/run-places.ts";
import type { RunRecord } from "../../../../run/run-record.ts";
import { listKeyRuns } from "../../../../storage/waits/lines/list-key-runs.ts";
import type { Lines } from "./lines.ts";

/** Ends runs with the reason `replaced`. */
export interface RunReplacer {
  /** The record's compare-and-set decides between this and a worker's claim. Resolves with whether the run was cancelled. */
  replaceIfUnstarted(runId: string): Promise<boolean>;
  /** Cancels a run at any stage. */
  replace(run: RunRecord): Promise<void>;
}

/** Whether no worker has ever claimed the run. */
export function isUnstarted({ spec, state }: RunRecord): boolean {
  return state.status === "queued" && state.claimSeq === null && !linkKindOf(spec);
}

/**
 * Call this once the record's entry is stored, so that of two concurrent runs at least one sees the other. Returns the record, with the
 * start time of the burst that it continues, or undefined if a later run has replaced it.
 */
export async function replaceEarlierRuns(
  { saver, ports }: Lines,
  replacer: RunReplacer,
  record: RunRecord,
): Promise<RunRecord | undefined> {
  const { runId } = record.spec;
  const [own, limit] = placesOf(record);
  let { latestMs = Number.POSITIVE_INFINITY } = own!;
  // The newest goes first, so that none gets its turn meanwhile.
  for (const other of (await listKeyRuns(saver, own!.line)).reverse()) {
    const [id, [place]] = [other.spec.runId, placesOf(other)];
    if (!place || id === runId) continue;
    if (place.position > own!.position || (place.position === own!.position && id > runId)) {
      if (place.replaces && (await replacer.replaceIfUnstarted(runId))) return undefined;
    } else if (isUnstarted(other) && (await replacer.replaceIfUnstarted(id)))
      latestMs = Math.min(latestMs, place.latestMs ?? latestMs);
    else if (own!.replaces === "all") await replacer.replace(other);
  }
  if (own!.latestMs === undefined || latestMs === own!.latestMs) return record;
  const startMs = Math.min(own!.startMs!, latestMs);
  // Otherwise a long burst would keep sending its run to the end of the limit's line.
  const behind = limit ? [{ ...limit, position: Math.min(limit.position, Math.floor(startMs) * 1_000) }] : [];
  const places = [{ ...own!, startMs, latestMs }, ...behind];
  return await saver.updateRun(runId, addNote(record, { places }, ports.clock.wallMs()));
}

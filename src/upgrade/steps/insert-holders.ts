/** Gives a line's permits to runs that have had them from a release without lines. */

import { isReopening } from "../../engine/driver/attempt-request.ts";
import { placesOf } from "../../run/run-places.ts";
import { isRepeatedAttempt, type Place } from "../../run/run-record.ts";
import { writeDocument } from "../../run/store/collections.ts";
import { putIfAbsent } from "../../run/store/document-scans-and-updates.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { encodeEntry, encodeReminder, entryOf, readHead } from "../../storage/waits/lines/line-documents.ts";
import { writeHead } from "../../storage/waits/lines/write-head.ts";
import { currentRecordOf, linkKindOf } from "../chains/chain-links.ts";
import { readChain } from "../chains/old-thread.ts";
import type { MigrationContext } from "../migration-step.ts";

/**
 * Release 0.8 gave a run the line's permit even while it had to wait for these runs, so each holder that has not begun returns to the line.
 * A key stays with a holder that has begun. Resolves with whether the runs hold permits now.
 */
export async function insertHolders(
  { saver, ports }: MigrationContext,
  { line, limit, isKey }: Place,
  ids: readonly string[],
): Promise<boolean> {
  // No process knows of these holders, so a reminder makes the first one that starts inspect them.
  await writeDocument(saver, encodeReminder({ line }, ports.clock.wallMs(), ports.ids));
  const stored = await readHead(saver, line);
  const holders = new Set(ids);
  for (const id of stored.head.holders) if (!holders.has(id) && !(await returnToLine(saver, id, line))) holders.add(id);
  if (isKey && holders.size > 1) return false;
  const { rotation } = stored.head;
  await writeHead(saver, ports.ids, line, stored, { limit, holders: [...holders], isKey, rotation });
  return true;
}

/** Stores an entry for the holder, unless its run is under way. Resolves with whether it has. */
async function returnToLine(saver: Saver, id: string, line: string): Promise<boolean> {
  const found = await readChain(saver, id);
  const latest = found && currentRecordOf(found.chain);
  const place = latest && placesOf(latest).find((each) => each.line === line);
  if (!place || latest.state.status !== "queued") return false;
  const { spec, state } = latest;
  const link = linkKindOf(latest);
  const continuesWork = state.woken ? !isReopening(state) : link !== undefined && link !== "retry";
  const hasClaimed = state.woken ? isRepeatedAttempt(state) : state.claimSeq !== null;
  if (hasClaimed || (continuesWork && !place.releasesAtWaits)) return false;
  await putIfAbsent(saver, encodeEntry(entryOf(spec, place, state)));
  return true;
}

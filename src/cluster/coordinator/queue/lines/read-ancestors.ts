import { placesOf } from "../../../../run/run-places.ts";
import type { RunParent } from "../../../../run/run-record.ts";
import type { Saver } from "../../../../storage/checkpoint/saver.ts";
import { readLatestRun } from "../../../../storage/waits/chain/read-chain.ts";
import { standingReader } from "../../../../storage/waits/chain/run-standing.ts";

/** Returns a child's ancestors that have a place in the line, if there are any. Their permits do not count against it. */
export async function readAncestors(
  saver: Saver,
  parent: RunParent | undefined,
  line: string,
): Promise<string[] | undefined> {
  const reader = standingReader(saver);
  const ids: string[] = [];
  for (let next = parent; next; ) {
    const first = await reader.getRun(next.runId);
    const records = first ? [first, await readLatestRun(reader, first)] : [];
    if (records.flatMap(placesOf).some((place) => place.line === line)) ids.push(next.runId);
    next = first?.spec.parent;
  }
  return ids.length > 0 ? ids : undefined;
}

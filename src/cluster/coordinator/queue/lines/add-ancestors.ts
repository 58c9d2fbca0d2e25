import { placesOf } from "../../../../run/run-places.ts";
import type { Place, RunParent } from "../../../../run/run-record.ts";
import type { Saver } from "../../../../storage/checkpoint/saver.ts";
import { readLatestRun } from "../../../../storage/waits/chain/read-chain.ts";
import { standingReader } from "../../../../storage/waits/chain/run-standing.ts";

/**
 * Adds to a child's place the ancestors that have one in the same line, whose permits do not count against it. It also gets their limit if
 * that is higher. After a deploy has lowered the limit, the holders would otherwise leave no room for the children that they wait for.
 */
export async function addAncestors(saver: Saver, parent: RunParent | undefined, place: Place): Promise<Place> {
  const reader = standingReader(saver);
  const ancestors: string[] = [];
  let { limit } = place;
  for (let next = parent; next; ) {
    const first = await reader.getRun(next.runId);
    const records = first ? [first, await readLatestRun(reader, first)] : [];
    const own = records.flatMap(placesOf).findLast(({ line }) => line === place.line);
    if (own) ancestors.push(next.runId);
    limit = Math.max(limit, own?.limit ?? 0);
    next = first?.spec.parent;
  }
  return ancestors.length > 0 ? { ...place, limit, ancestors } : place;
}

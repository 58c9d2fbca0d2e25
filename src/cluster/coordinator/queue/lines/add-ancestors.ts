import { limitPlaceOf, placesOf } from "../../../../run/run-places.ts";
import type { Place, RunSpec } from "../../../../run/run-record.ts";
import type { Saver } from "../../../../storage/checkpoint/saver.ts";
import { readLatestRun } from "../../../../storage/waits/chain/read-chain.ts";
import { standingReader } from "../../../../storage/waits/chain/run-standing.ts";
import { readHolders } from "../../../../storage/waits/lines/line-documents.ts";

/**
 * Adds to a child's place its ancestors in the same line, whose permits do not count against the child. The child also inherits their
 * limit if that is higher. Otherwise, after a deploy lowers the limit, parents could hold every permit and wait for ever. A run
 * that lends its permit counts as a parent.
 */
export async function addAncestors(
  saver: Saver,
  { parent, graph }: Pick<RunSpec, "graph"> & { readonly parent?: { readonly runId: string } | undefined },
  place: Place,
): Promise<Place> {
  const reader = standingReader(saver);
  const ancestors = new Set(place.ancestors);
  let { limit } = place;
  for (let next = parent; next; ) {
    const first = await reader.getRun(next.runId);
    const records = first ? [first, await readLatestRun(reader, first)] : [];
    const own = records.flatMap(placesOf).findLast(({ line }) => line === place.line);
    // A run that a release before 0.8 has paused holds its permit without a place. Only a shared limit can belong to another workflow.
    const mayHold =
      first && !records.some(limitPlaceOf) && (first.spec.graph.name === graph.name || place.name !== graph.name);
    if (own || (mayHold && (await readHolders(saver, place.line)).includes(next.runId)))
      for (const id of [next.runId, ...(own?.ancestors ?? [])]) ancestors.add(id);
    limit = Math.max(limit, own?.limit ?? 0);
    next = first?.spec.parent;
  }
  return ancestors.size > 0 ? { ...place, limit, ancestors: [...ancestors] } : place;
}

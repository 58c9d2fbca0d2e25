import { placesOf } from "../../../../run/run-places.ts";
import type { Place } from "../../../../run/run-record.ts";
import type { Saver } from "../../../../storage/checkpoint/saver.ts";

/**
 * Adds to a child's place its ancestors in the same line, whose permits do not count against the child. The child also inherits their
 * limit if that is higher. Otherwise, after a deploy lowers the limit, parents could hold every permit and wait for ever. A run
 * that lends its permit counts as a parent.
 */
export async function addAncestors(
  saver: Saver,
  { parent }: { readonly parent?: { readonly runId: string } | undefined },
  place: Place,
): Promise<Place> {
  const ancestors = new Set(place.ancestors);
  let { limit } = place;
  for (let next = parent; next; ) {
    const run = await saver.getRun(next.runId, { omitInput: true });
    const own = run && placesOf(run).find(({ line }) => line === place.line);
    if (own) for (const id of [next.runId, ...(own.ancestors ?? [])]) ancestors.add(id);
    limit = Math.max(limit, own?.limit ?? 0);
    next = run?.spec.parent;
  }
  return ancestors.size > 0 ? { ...place, limit, ancestors: [...ancestors] } : place;
}

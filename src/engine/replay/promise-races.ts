/** Tells the store which waits are members of one `Promise.race`, so that a wake-up ends only the winner. */
import type { Interrupt } from "../graph/nodes/node-context.ts";
import type { Call } from "./call.ts";

/** A loser that the function still needs pauses it again, and then ends at the next wake-up. */
export function markPromiseRaces(raised: Interrupt[], paused: ReadonlyMap<Call, readonly Interrupt[]>): Interrupt[] {
  const waits = [...paused.keys()].filter(({ request }) => request.kind === "wait");
  if (waits.length < 2) return raised;
  const raceById = new Map<string, string>();
  for (const members of Map.groupBy(waits, (call) => call.promise.resolvers[0] ?? call).values()) {
    const ids = members.flatMap((call) => paused.get(call)!.map(({ id }) => id));
    if (members.length > 1) for (const id of ids) raceById.set(id, ids[0]!);
  }
  return raised.map((each) => {
    const promiseRace = raceById.get(each.id);
    return promiseRace && each.wait ? { ...each, wait: { ...each.wait, promiseRace } } : each;
  });
}

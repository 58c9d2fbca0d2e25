/** Tells the store which waits are members of one `Promise.race`, so that a wake-up ends only the winner. */
import type { Interrupt } from "../graph/nodes/node-context.ts";
import type { Call } from "./call.ts";

/** A loser that the function still needs pauses it again, and then ends at the next wake-up. */
export function markPromiseRaces(raised: Interrupt[], paused: ReadonlyMap<Call, readonly Interrupt[]>): Interrupt[] {
  const waits = [...paused.keys()].filter(({ request }) => request.kind === "wait");
  if (waits.length < 2) return raised;
  const raceById = new Map<string, string>();
  const subscribers = Map.groupBy(
    waits.flatMap(({ promise }) => promise.resolvers),
    (resolver) => resolver,
  );
  // A loop may put one wait, such as a deadline, into each of its races. Only the latest of those is still undecided.
  const raceOf = (call: Call) => call.promise.resolvers.findLast((each) => subscribers.get(each)!.length > 1) ?? call;
  for (const members of Map.groupBy(waits, raceOf).values()) {
    const ids = members.flatMap((call) => paused.get(call)!.map(({ id }) => id));
    if (members.length > 1) for (const id of ids) raceById.set(id, ids[0]!);
  }
  return raised.map((each) => {
    const promiseRace = raceById.get(each.id);
    return promiseRace && each.wait ? { ...each, wait: { ...each.wait, promiseRace } } : each;
  });
}

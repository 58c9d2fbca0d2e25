import { messageText } from "../etcd-notation.ts";
import { type Difference, History } from "./compare-history.ts";
import type { Event } from "./event.ts";
import type { Oracle } from "./oracle.ts";

const maxAttempts = 2_000;

/** Removes events for as long as the sides still diverge, first in large blocks and then one at a time. */
export async function shrink(found: Difference, oracle: Oracle): Promise<Difference> {
  let best = found;
  let tries = 0;
  for (let size = best.events.length >> 1; size > 0; size >>= 1) {
    for (let at = 0; at < best.events.length && tries < maxAttempts; tries++) {
      const smaller = await playWithout(best.events, at, size, oracle);
      if (smaller && smaller.events.length < best.events.length) best = smaller;
      else at += size;
    }
  }
  return best;
}

/** Replays a history without one block of events. That renumbers later messages, so they are matched by content. */
async function playWithout(
  events: readonly Event[],
  at: number,
  size: number,
  oracle: Oracle,
): Promise<Difference | undefined> {
  const original = new History();
  const reduced = new History();
  for (const [index, event] of events.entries()) {
    original.apply(event);
    if (index >= at && index < at + size) continue;
    if (event.op !== "deliver" && event.op !== "deliver-read") {
      reduced.apply(event);
      continue;
    }
    const wanted = messageText(original.cluster.sent(event.from, event.id, event.op)[event.number]!);
    const sent = reduced.cluster.sent(event.from, event.id, event.op);
    const number = sent.findLastIndex((message) => messageText(message) === wanted);
    if (number >= 0) reduced.apply({ ...event, number });
  }
  return reduced.compare(oracle);
}

/** Formats a divergence with the command that replays it. */
export function differenceText({ events, ours, theirs }: Difference, seed: number): string {
  const lines = events.map(({ id, op, timeoutJitter: _, ...rest }) => `${id} ${op} ${JSON.stringify(rest)}`);
  const replay = `AGENTMATIC_TEST_SEED=${seed} npm run test:integration -- test/simulation/raft/differential.test.ts`;
  return ["after", ...lines, "", "ours:", ours, "", "etcd:", theirs, "", `replay with: ${replay}`].join("\n");
}

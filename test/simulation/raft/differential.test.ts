import { describe, expect, it } from "vitest";
import { chooseSeed, givenSeed, scaled } from "../../support/seed.ts";
import { playHistory } from "./differential/history-generator.ts";
import { Oracle } from "./differential/oracle.ts";
import { differenceText, shrink } from "./differential/shrink.ts";

const stepsPerHistory = 600;
const seed = givenSeed();
const firstSeed = chooseSeed();
// An explicit seed replays one history. The default takes about 8 seconds of CPU, and the long tier 15 minutes.
const count = seed !== undefined ? 1 : scaled(200, 25_000);

/** The message types that the histories must cover. */
const requiredTypes = [
  ...["append", "append-response", "vote", "vote-response", "pre-vote", "pre-vote-response", "heartbeat"],
  ...["heartbeat-response", "snapshot", "propose", "read-index", "transfer-leader", "timeout-now"],
];

describe("the Raft core", () => {
  it("produces the same states and messages as etcd's library on random histories", {
    timeout: 3_600_000,
  }, async () => {
    using oracle = await Oracle.start();
    const total = { steps: 0, messages: 0 };
    const seen = new Map<string, number>();
    for (let historySeed = firstSeed; historySeed < firstSeed + count; historySeed++) {
      const history = playHistory(historySeed, stepsPerHistory);
      const difference = await history.compare(oracle);
      if (difference) throw new Error(differenceText(await shrink(difference, oracle), historySeed));
      total.steps += history.events.length;
      for (const [type, times] of history.messages) {
        total.messages += times;
        seen.set(type, (seen.get(type) ?? 0) + times);
      }
    }
    const seeds = `seeds ${firstSeed} to ${firstSeed + count - 1}`;
    console.log(`${seeds}: ${count} histories, ${total.steps} steps and ${total.messages} messages matched`);
    if (count > 1) expect(requiredTypes.filter((kind) => !seen.has(kind))).toEqual([]);
  });
});

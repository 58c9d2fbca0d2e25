// AGENTMATIC_TEST_SEED=n replays one seed, or sets the first seed if
// AGENTMATIC_TEST_SEEDS gives a count.
import { setImmediate } from "node:timers/promises";
import { expect, test } from "vitest";
import { chooseSeed, givenSeed, scaled } from "../../support/seed.ts";
import { runSimulation } from "./sim/run-simulation.ts";

const replaySeed = givenSeed();
const first = chooseSeed();
const quickCount = 200;
/** The default takes a few seconds of CPU, and the long tier several hours. */
const count = Number(
  process.env.AGENTMATIC_TEST_SEEDS ?? (replaySeed !== undefined ? 1 : scaled(quickCount, 1_000_000)),
);
/** No new seed starts after this time, unless the count was given, so that a slow machine still finishes its CI job. */
const limitMs = process.env.AGENTMATIC_TEST_SEEDS ? Number.POSITIVE_INFINITY : 3 * 60 * 60 * 1000;
const maxTraceLines = 80;

test("stays safe under random faults and recovers when they stop", { timeout: 86_400_000 }, async () => {
  console.log(`seeds ${first} to ${first + count - 1}`);
  const total = { committed: 0, elections: 0, changes: 0, snapshots: 0, acknowledged: 0 };
  const untilMs = performance.now() + limitMs;
  let done = 0;
  for (; done < count && performance.now() < untilMs; done++) {
    const seed = first + done;
    const { problem, ...counts } = runSimulation(seed);
    if (problem !== undefined) throw new Error(describeFailure(seed));
    for (const key of Object.keys(total) as (keyof typeof total)[]) total[key] += counts[key];
    // Yields so that Vitest's worker can respond to the runner.
    if (seed % 100 === 0) await setImmediate();
  }
  console.log(`${done} clusters: ${JSON.stringify(total)}`);
  // Guards against a simulation that passes because too little happens.
  if (done >= quickCount) {
    expect(total.elections).toBeGreaterThan(2 * done);
    expect(Math.min(total.changes, total.snapshots)).toBeGreaterThan(done / 2);
    expect(total.acknowledged).toBeGreaterThan(30 * done);
  }
});

test("converges when a new member applies a long log slowly", () => {
  expect(runSimulation(803_773).problem).toBeUndefined();
});

function describeFailure(seed: number): string {
  const { problem, trace } = runSimulation(seed, true);
  const command = `AGENTMATIC_TEST_SEED=${seed} npm test -- test/simulation/raft/simulation`;
  return `seed ${seed}, ${problem}\n${trace.slice(-maxTraceLines).join("\n")}\nreplay with: ${command}`;
}

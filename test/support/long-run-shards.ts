/**
 * Splits `npm run test:long` into parts of similar duration. Vitest's own sharding goes by a hash of the path, which can put
 * several files that take hours into one part.
 */

export interface Shard {
  readonly files: string[];
  /** As if no two files ran at the same time. */
  minutes: number;
}

/** Each is the sum of the file's own time limits, or else a generous estimate. */
export const slowFileMinutes: Readonly<Record<string, number>> = {
  "test/e2e/cluster/chaos.test.ts": 45,
  "test/e2e/cluster/killed-worker.test.ts": 60,
  "test/e2e/cluster/memory-leaks.test.ts": 120,
  "test/e2e/cluster/network-faults.test.ts": 45,
  "test/e2e/faults/network-faults.test.ts": 90,
  "test/e2e/peer/chaos.test.ts": 150,
  "test/e2e/peer/network-faults.test.ts": 90,
  "test/e2e/runtime/stream-soak.test.ts": 90,
  "test/integration/scenarios/entry-points.test.ts": 120,
  "test/simulation/cluster/torture.test.ts": 120,
  "test/simulation/differential/differential.test.ts": 50,
  "test/simulation/fuzz/fuzz.test.ts": 90,
  "test/simulation/model/paused-client.test.ts": 60,
  "test/simulation/model/savers.test.ts": 100,
  "test/simulation/property/crash-recovery.test.ts": 150,
  "test/simulation/raft/differential.test.ts": 60,
  "test/simulation/raft/simulation.test.ts": 180,
};

/** Takes paths relative to the repository, and gives each file, slowest first, to the part with the least work so far. */
export function splitLongRun(files: readonly string[], count: number): Shard[] {
  const shards = Array.from({ length: count }, (): Shard => ({ files: [], minutes: 0 }));
  for (const file of files.toSorted().sort((a, b) => minutesOf(b) - minutesOf(a))) {
    const lightest = shards.reduce((best, shard) => (shard.minutes < best.minutes ? shard : best));
    lightest.files.push(file);
    lightest.minutes += minutesOf(file);
  }
  return shards;
}

function minutesOf(file: string): number {
  return slowFileMinutes[file] ?? (/^test\/(e2e|simulation)\//.test(file) ? 5 : 0.5);
}

/**
 * Kills, freezes and stops peers under load, including the leader. AGENTMATIC_CHAOS_FAULTS sets the number of faults.
 */
import { describe, test } from "vitest";
import { isLong, replayable, sampled, scaled } from "../../support/seed.ts";
import { processFaults, proxyFaults } from "./peer-faults.ts";
import type { PeerGroupOptions } from "./peer-group.ts";
import { faultTimeoutMs, runChaos, settleTimeoutMs } from "./run-chaos.ts";

const faults = Number(process.env.AGENTMATIC_CHAOS_FAULTS) || (isLong ? scaled(10, 60) : undefined);
const kinds = { ...processFaults, ...proxyFaults };

const sampledMatrix: readonly (PeerGroupOptions & { readonly faults: number })[] = [
  { kind: "sqlite", consensus: "raft", size: 5, faults: 3 },
  { kind: "postgres", consensus: "store", size: 3, faults: 2 },
  { kind: "sqlite", consensus: "etcd", size: 3, faults: 2 },
];
const fullMatrix = (["sqlite", "postgres", "redis", "s3"] as const).flatMap((kind) =>
  (["raft", "etcd", "store"] as const).map((consensus) => ({
    kind,
    consensus,
    size: consensus === "raft" ? 5 : 3,
    faults: 60,
  })),
);

describe.runIf(process.platform === "linux")("peers under faults", () => {
  test.each(isLong ? sampled(fullMatrix) : sampledMatrix)(
    "$size peers with $consensus consensus on $kind lose no run or event and repeat no finished step",
    ({ faults: count, ...options }) =>
      replayable((random, seed) => runChaos({ ...options, kinds, faults: faults ?? count }, random, seed)),
    settleTimeoutMs + (faults ?? 5) * faultTimeoutMs,
  );
});

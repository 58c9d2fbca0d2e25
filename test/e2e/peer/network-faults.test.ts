/**
 * Runs peers in separate network namespaces under load, with partial and one-way partitions, packet loss and store
 * partitions. AGENTMATIC_CHAOS_FAULTS sets the number of faults.
 */
import { describe, test } from "vitest";
import { isLong, replayable, sampled, scaled } from "../../support/seed.ts";
import { canIsolate } from "../cluster/support/virtual-network.ts";
import { networkFaults } from "./network-faults.ts";
import { processFaults } from "./peer-faults.ts";
import { faultTimeoutMs, runChaos, settleTimeoutMs } from "./run-chaos.ts";

const faults = Number(process.env.AGENTMATIC_CHAOS_FAULTS) || scaled(3, 45);
const stores = ["sqlite", "postgres", "redis", "s3"] as const;
const fullMatrix = stores.flatMap((kind) => [3, 5].map((size) => ({ kind, size })));

describe.runIf(canIsolate)("peers under network faults", () => {
  test.each(isLong ? sampled(fullMatrix) : [{ kind: "sqlite", size: 3 } as const])(
    "$size peers on $kind lose no run or event and repeat no finished step",
    ({ kind, size }) =>
      replayable(async (random, seed) => {
        console.info(`${size} machines, ${kind}: seed ${seed}`);
        const network = networkFaults(kind !== "sqlite");
        const kinds = isLong ? { ...processFaults, ...network } : network;
        await runChaos({ kind, size, consensus: "raft", isolated: true, kinds, faults }, random, seed);
      }),
    settleTimeoutMs + faults * faultTimeoutMs,
  );
});

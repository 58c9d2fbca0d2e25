/**
 * Simulates each load balancing strategy under several workloads. Reports wait time, load imbalance, and how often a
 * thread's next run goes to a different worker.
 *
 *   node bench/placement/main.ts [SEED]
 *
 * Strategies, filters and permits are real. Workers, network and clock are simulated, so results are the same on every
 * machine. Run times are lognormal with a mean of 10 s, and 1% of the threads get half of the runs. Store latency,
 * process overhead and decision time are not modeled.
 */
import process from "node:process";
import { resolveStrategy } from "../../src/cluster/placement/strategies.ts";
import { percentile, type Scenario, simulate } from "../../test/simulation/cluster/placement/load-scenario.ts";

const seed = Number(process.argv[2] ?? 1);

const baseline: Omit<Scenario, "seed" | "strategy"> = {
  workers: 10,
  slots: 16,
  coordinators: 4,
  load: 0.8,
  workMs: 10_000,
  threads: 20_000,
  durationMs: 7_200_000,
  delayMs: 1,
};

const workloads: Readonly<Record<string, Partial<Scenario>>> = {
  "10 workers of 16 slots, 4 coordinators, load 0.8": {},
  "… load 0.5": { load: 0.5 },
  "… load 0.5, 1 coordinator": { load: 0.5, coordinators: 1 },
  "… one coordinator gets 90% of the runs": { firstCoordinatorShare: 0.9 },
  "… load reports are 1 s old": { delayMs: 1_000 },
  "… a worker is killed each minute": { churnIntervalMs: 60_000 },
  "1,000 workers of 4 slots": { workers: 1_000, slots: 4, durationMs: 20_000 },
};
const strategies = ["least-loaded", "round-robin", "consistent-hash"] as const;

console.log(
  `Seed ${seed}. Each cell: wait p50 / p99; busiest worker's load relative to the mean; runs whose thread changed workers.\n`,
);
console.log(`| workload | ${strategies.join(" | ")} |\n| --- | --- | --- | --- |`);
for (const [name, workload] of Object.entries(workloads)) {
  const cells = strategies.map((choice) => {
    const outcome = simulate({ ...baseline, ...workload, seed, strategy: () => resolveStrategy(choice) });
    if (outcome.lost > 0) throw new Error(`${name}, ${choice}, seed ${seed}: ${outcome.lost} runs were lost`);
    const [p50, p99] = [0.5, 0.99].map((share) => percentile(outcome.waitsMs, share).toFixed(0));
    return `${p50} / ${p99} ms; ${outcome.imbalance.toFixed(2)}; ${(outcome.moved * 100).toFixed(0)} %`;
  });
  console.log(`| ${name} | ${cells.join(" | ")} |`);
}

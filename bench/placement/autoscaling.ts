/**
 * Simulates a tenfold load burst under the HorizontalPodAutoscaler algorithm, with the rules in
 * deploy/kubernetes/components/hpa. Reports queue depth, worker count and wait time.
 *
 *   node bench/placement/autoscaling.ts [FILE.svg] [SEED]
 *
 * Placement, permits and rules are real. Pods, Prometheus and the clock are simulated: scrapes and scaling decisions
 * happen every 15 s, the queue depth is 10 s old, and a pod starts in 20 s. Runs average 10 s and checkpoint every
 * second. The time to provision new machines is not modeled.
 */
import { writeFileSync } from "node:fs";
import process from "node:process";
import { metricNames } from "../../src/run/telemetry/metrics/metric-definitions.ts";
import {
  type Sample,
  type ScalingResult,
  simulateBurst,
  tenfoldBurst,
} from "../../test/simulation/cluster/autoscaling/burst-scenario.ts";
import { plot } from "./plot.ts";

const [file, seed = "1"] = process.argv.slice(2);
const burst = { ...tenfoldBurst, seed: Number(seed) };
const both = simulateBurst(burst);
const queueAlone = simulateBurst({ ...burst, only: metricNames.queueDepth });

console.log("| scaling metric | peak workers | worst p95 wait, first 3 minutes / later | handed off | lost |");
console.log("| --- | --- | --- | --- | --- |");
for (const [name, outcome] of Object.entries({ "queue and active runs": both, "queue only": queueAlone }))
  row(name, outcome);

if (file) {
  const line = (title: string, of: (sample: Sample) => number) => ({
    title,
    points: both.samples.map((sample) => ({ x: sample.atMs / 60_000, y: of(sample) })),
  });
  const [from, to] = [burst.beforeMs / 60_000, (burst.beforeMs + burst.burstMs) / 60_000];
  const panels = [
    line("queued runs", ({ queued }) => queued),
    line("workers", ({ replicas }) => replicas),
    line("wait for a slot, p95, seconds", ({ waitP95Ms }) => waitP95Ms / 1_000),
  ];
  writeFileSync(
    file,
    plot({ panels, marked: { from, to, title: `${burst.loadFactor} times the load` }, unit: "minutes" }),
  );
}

function row(name: string, { samples, lost, handOffs }: ScalingResult): void {
  const since = ({ atMs }: Sample) => atMs - burst.beforeMs;
  const longest = (chosen: readonly Sample[]) =>
    `${(Math.max(...chosen.map(({ waitP95Ms }) => waitP95Ms)) / 1_000).toFixed(1)} s`;
  const during = samples.filter((sample) => since(sample) > 0);
  const [first, later] = [
    during.filter((sample) => since(sample) <= 180_000),
    during.filter((sample) => since(sample) > 180_000),
  ];
  const peakWorkers = Math.max(...samples.map(({ replicas }) => replicas));
  console.log(`| ${name} | ${peakWorkers} | ${longest(first)} / ${longest(later)} | ${handOffs} | ${lost} |`);
}

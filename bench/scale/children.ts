import { connectRuns } from "../../adapters/cluster/mod.ts";
import type { RunsApi } from "../../src/run/api/runs-api.ts";
import { cpuTimeMs } from "../e2e/harness/process-stats.ts";
import { type Row, sum } from "../e2e/harness/report.ts";
import { runConcurrently } from "../e2e/harness/run-concurrently.ts";
import type { BenchCluster, Member } from "./bench-cluster.ts";
import type { FanOut } from "./fan-out-graphs.ts";

const heavy: FanOut = { count: 40, rounds: 500_000 };
const slots = 50;

/** Times a CPU-heavy fan-out on one worker and on two. It needs two idle cores. */
export async function* spread(cluster: BenchCluster, count = heavy.count): AsyncGenerator<Row> {
  const workers: Member[] = [];
  let baselineMs: number | undefined;
  while (workers.length < 2) {
    workers.push(await cluster.addWorker(1));
    const coordinator = await cluster.addCoordinator(workers);
    await using runs = connectRuns(coordinator.address);
    await complete(runs, "fan-out", { count: 20, rounds: 1 });
    const { wallMs } = await measure([], () => complete(runs, "fan-out", { ...heavy, count }));
    baselineMs ??= wallMs;
    yield { workers: workers.length, children: count, seconds: wallMs / 1_000, "speed-up": baselineMs / wallMs };
    await coordinator.child.kill();
  }
}

/** Compares trivial children with the same runs submitted by a client. CPU covers the worker, coordinator and Postgres. */
export async function* children(cluster: BenchCluster, size = 10_000): AsyncGenerator<Row> {
  const worker = await cluster.addWorker(slots);
  const coordinator = await cluster.addCoordinator([worker]);
  await using runs = connectRuns(coordinator.address);
  const pids = [worker.child.pid, coordinator.child.pid, cluster.store.pid!];
  const start = {
    ordinary: (count: number) => runConcurrently(count, slots, () => complete(runs, "hash", { rounds: 1 })),
    child: (count: number) => complete(runs, "fan-out", { count, rounds: 1 }),
  };
  const tenth = Math.ceil(size / 10);
  for (const warmUp of Object.values(start)) await warmUp(tenth);
  let previousMs: number | undefined;
  for (const [kind, count] of [
    ["ordinary", tenth],
    ["child", tenth],
    ["child", size],
  ] as const) {
    const { wallMs, cpuMs } = await measure(pids, () => start[kind](count));
    const ms = cpuMs / count;
    const ratio = ms / (previousMs ?? ms);
    yield { kind, runs: count, "ms per run": wallMs / count, "CPU ms per run": ms, "CPU / row above": ratio };
    previousMs = ms;
  }
}

async function complete(runs: RunsApi, graph: string, input: Partial<FanOut>): Promise<void> {
  const { runId } = await runs.submit({ graph, input });
  const { run } = await runs.wait(runId);
  if (run.status !== "succeeded") throw new Error(`${graph} ended as ${run.status}: ${run.error?.message}`);
}

async function measure(
  pids: readonly number[],
  work: () => Promise<unknown>,
): Promise<{ wallMs: number; cpuMs: number }> {
  const [startMs, startCpuMs] = [performance.now(), sum(pids.map(cpuTimeMs))];
  await work();
  return { wallMs: performance.now() - startMs, cpuMs: sum(pids.map(cpuTimeMs)) - startCpuMs };
}

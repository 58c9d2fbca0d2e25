import { join } from "node:path";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { start } from "../../test/support/process.ts";
import { cpuTimeMs, peakMemoryMiB } from "../e2e/harness/process-stats.ts";
import { type Row, sum } from "../e2e/harness/report.ts";
import { queryNumber } from "../e2e/harness/stores.ts";
import type { BenchCluster, Member } from "./bench-cluster.ts";

const windowMs = 12_000;
const settleMs = 3_000;

/** Measures coordinators and Postgres while runs wait behind a worker's only slot. */
export async function* backlog(cluster: BenchCluster, runs = 10_000): AsyncGenerator<Row> {
  const measure = async (phase: string, coordinators: readonly Pick<Member, "child">[]): Promise<Row> => {
    const pids = coordinators.map(({ child }) => child.pid);
    const cpuMs = () => sum([...pids, cluster.store.pid!].map(cpuTimeMs));
    await sleep(settleMs);
    const [cpuBefore, queriesBefore] = [cpuMs(), cluster.counter.requests];
    await sleep(windowMs);
    return {
      phase,
      "% of a core": ((cpuMs() - cpuBefore) * 100) / windowMs,
      "queries per second": ((cluster.counter.requests - queriesBefore) * 1_000) / windowMs,
      "peak MiB": Math.max(...pids.map(peakMemoryMiB)),
    };
  };
  const workers = [await cluster.addWorker(1)];
  const script = join(import.meta.dirname, "backlog-coordinator.ts");
  const url = await cluster.counter.intercept(cluster.store.url);
  const first = { child: await start(process.execPath, [script, url, workers[0]!.address, String(runs)]) };
  await first.child.line(/^ready$/, { timeoutMs: 1_800_000 });
  yield await measure("one coordinator", [first]);

  const second = await cluster.addCoordinator(workers);
  yield await measure("two coordinators", [first, second]);

  await first.child.kill();
  const unadopted = "SELECT count(*) FROM agentmatic.runs WHERE status = 'queued' AND attempt = 1";
  while ((await queryNumber(cluster.store.url, unadopted)) > 0) await sleep(1_000);
  yield await measure("after a takeover", [second]);
}

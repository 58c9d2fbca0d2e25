import { deploy, measureCpu, type System } from "../harness/deployment.ts";
import { percentile, type Row } from "../harness/report.ts";

/** The same for every system, because the cost of a run falls while V8 optimizes and rises while a store fills. */
const runs = 2_000;

/** Runs chains of ten durable steps, 64 at a time, after as many to warm up. */
export async function* steps(system: System, quick: boolean): AsyncGenerator<Row> {
  await using deployment = await deploy(system);
  const body = JSON.stringify({ runs: quick ? 4 : Math.ceil(runs * (system.scale ?? 1)), concurrency: 64 });
  const runChains = async (): Promise<number[]> =>
    (await fetch(`${deployment.url}/chains`, { method: "POST", body })).json();
  await runChains();
  const startMs = performance.now();
  const { results, cpu } = await measureCpu(deployment, runChains);
  yield {
    ...cpu,
    "runs/s": (results.length * 1_000) / (performance.now() - startMs),
    "p50 ms": percentile(results, 50),
    "p99 ms": percentile(results, 99),
    ...(system.workers ? { "worker start ms": deployment.workerStartMs } : {}),
  };
}

import { deploy, measureCpu, type System } from "../harness/deployment.ts";
import { percentile, type Row } from "../harness/report.ts";

/** Runs chains of ten durable steps, 64 at a time, after as many to warm up. */
export async function* steps(system: System, quick: boolean): AsyncGenerator<Row> {
  await using deployment = await deploy(system);
  const isFast = ["native", "raft"].includes(system.app) && system.store !== "s3";
  const body = JSON.stringify({
    runs: quick ? 4 : isFast ? 2_000 : system.app === "restate" ? 640 : 192,
    concurrency: 64,
  });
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

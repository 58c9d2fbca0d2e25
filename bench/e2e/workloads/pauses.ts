import { deploy, measureCpu, type System } from "../harness/deployment.ts";
import type { Row } from "../harness/report.ts";

/** Runs of a task, a wait and a task, started 64 at a time, after as many to warm up. The figures are per run. */
export async function* pauses(system: System, quick: boolean): AsyncGenerator<Row> {
  await using deployment = await deploy(system);
  const runs = quick ? 4 : 1_000;
  for (const kind of ["sleep", "signal"]) {
    const body = JSON.stringify({ kind, runs });
    const runAll = async (): Promise<unknown[]> =>
      (await fetch(`${deployment.url}/pauses`, { method: "POST", body })).json();
    await runAll();
    const { workers: _none, ...used } = (await measureCpu(deployment, runAll)).cpu;
    yield { wait: kind, ...used };
  }
}

import type { CaseName } from "../app/jobs.ts";
import { type Deployment, deploy, measureCpu, type System } from "../harness/deployment.ts";
import { percentile, type Row } from "../harness/report.ts";

interface Case {
  readonly name: CaseName;
  readonly size: number;
  /** Another case of the same system to compare with, in place of the system's peer. */
  readonly peer?: CaseName;
}

type Run = (system: System, quick: boolean) => AsyncGenerator<Row>;

/** Runs of a task, a wait and a task, started 64 at a time. */
export const pauses: Run = measureCost([
  { name: "one sleep", size: 1_000 },
  { name: "one signal", size: 1_000 },
]);

/** One run, whose figures are per round. */
export const loops: Run = measureCost([
  { name: "a task in a loop", size: 500 },
  { name: "a task and a short sleep in a loop", size: 500, peer: "a task in a loop" },
]);

/** Runs of one task, submitted 64 at a time. */
export const limits: Run = measureCost([
  { name: "no limit", size: 500 },
  { name: "concurrency 1", size: 500, peer: "no limit" },
  { name: "concurrency 10", size: 500, peer: "no limit" },
]);

export const alone: Run = measureCost([{ name: "one task, alone", size: 500 }]);

/** Runs of a task, a wait and a task, spread so that no two share a statement. The figures include the idle app's polls. */
export const lonePauses: Run = measureCost([
  { name: "one sleep, alone", size: 40 },
  { name: "one signal, alone", size: 40 },
]);

/** A caller waits for a run at one replica, and another replica signals that run. */
export async function* replicas(system: System, quick: boolean): AsyncGenerator<Row> {
  await using deployment = await deploy(system);
  await runCase(deployment, "one task, alone", quick ? 2 : 100);
  for (const name of ["signal to next task", "last task to result"] as const)
    yield { case: name, ...summarize(await runCase(deployment, name, quick ? 2 : 20)) };
}

/** Each case runs twice, and the first time only warms up. */
function measureCost(cases: readonly Case[]): Run {
  return async function* (system, quick) {
    await using deployment = await deploy(system);
    for (const { name, size: fullSize, peer } of cases) {
      const size = quick ? 4 : Math.ceil(fullSize * (system.scale ?? 1));
      const run = () => runCase(deployment, name, size);
      await run();
      const { results, cpu } = await measureCpu(deployment, run, size);
      const { workers: _none, ...used } = cpu;
      yield { case: name, ...used, ...summarize(results), ...(peer && { peer }) };
    }
  };
}

async function runCase({ url }: Deployment, name: CaseName, size: number): Promise<number[]> {
  return await (await fetch(`${url}/cases`, { method: "POST", body: JSON.stringify({ name, size }) })).json();
}

function summarize(latenciesMs: readonly number[]): Row {
  return latenciesMs.length > 0 ? { "p50 ms": percentile(latenciesMs, 50), "max ms": Math.max(...latenciesMs) } : {};
}

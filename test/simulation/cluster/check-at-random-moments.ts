import type { Plan } from "../../../src/engine/graph/execution-plan.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";
import { generator } from "../../support/seed.ts";
import { checkUnchangedCode } from "../../support/simulation/check-unchanged-code.ts";
import { type SimCluster, SimProcess } from "./simulated-cluster.ts";

interface CheckOptions {
  readonly meanPauseMs?: number;
  readonly region?: string;
  readonly isExpected?: (cause: string, runId: string) => boolean;
}

/** Runs the deploy check on the workers' code until the simulation ends. Its reads take time, so runs move on meanwhile. */
export function checkAtRandomMoments(
  world: SimCluster,
  getPlans: () => readonly Plan[],
  seed: number,
  { meanPauseMs = 2_000, region = "", isExpected }: CheckOptions = {},
): void {
  const { sim } = world;
  // The simulation's own draws must stay as they are.
  const random = generator(seed);
  const { ports } = new SimProcess(sim, "check");
  const store = world.open();
  const saver = overrideMethods<Saver>(store, {
    get: (...args) => sim.sleep(random() * meanPauseMs).then(() => store.get(...args)),
  });
  const check = async () => {
    for (const problem of await checkUnchangedCode(getPlans(), saver, ports, region, isExpected))
      sim.reportProblem(problem);
    sim.after(random() * 2 * meanPauseMs, check);
  };
  sim.after(random() * 2 * meanPauseMs, check);
}

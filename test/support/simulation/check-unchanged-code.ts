/** Lets a simulation run `agentmatic check` on the code that its workers execute. That must pass at every moment. */
import { checkWaitingRuns } from "../../../src/engine/check/check-waiting-runs.ts";
import type { Plan } from "../../../src/engine/graph/execution-plan.ts";
import { type Ports, systemPorts } from "../../../src/ports.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";

/**
 * Returns the findings that should not be there. The check executes the plain code of workflows, so give it `plans` whose plain code
 * counts no effects. `time` is the simulation's clock and timers. The check draws nothing from its seed.
 * `isExpected` accepts a finding for one run.
 */
export async function checkUnchangedCode(
  plans: readonly Plan[],
  saver: Saver,
  time: Pick<Ports, "clock" | "timers"> = systemPorts,
  region = "",
  isExpected: (cause: string, runId: string) => boolean = () => false,
): Promise<string[]> {
  const ports = { ...systemPorts, clock: time.clock, timers: time.timers };
  const { groups } = await checkWaitingRuns(plans, { saver, ports, region }, {});
  return groups
    .filter(({ ok, verdict }) => !ok || verdict === "bad-retry")
    .filter(({ cause, count, examples }) => examples.filter((runId) => isExpected(cause, runId)).length < count)
    .map(({ graph, verdict, cause, examples }) => `unchanged ${graph}: ${verdict}, ${cause} (${examples})`);
}

/**
 * A replay holds a new call until it has reached the finished calls that are still missing (`replaced-calls.ts`). If the workflow awaits
 * the new call first, that never happens. This replays the workflow a second time in a dry scope, where new calls return undefined at once.
 * If that replay reaches the missing calls, the new call is an addition and not a rename, and may run.
 */
import type { RunRecord } from "../../run/run-record.ts";
import type { Plan } from "../graph/execution-plan.ts";
import { InfrastructureError } from "../journal/infrastructure-error.ts";
import type { DryCalls, KernelParts } from "../replay/dry-calls-interface.ts";
import { runEndedError } from "../scope/cancellation-scope.ts";
import type { DryRun, RunScope } from "../scope/run-scope.ts";
import { GraphLoop } from "../step/graph-loop.ts";
import { createDryScope } from "./dry-scope.ts";

/** Ends a loop that repeats a new task until it returns something. */
const maxNewCalls = 10_000;

/** Implements `RunScope.lookAhead`. */
export async function lookAhead(live: RunScope, plan: Plan, record: RunRecord, slots: Set<string>): Promise<boolean> {
  const { ports, zones, residency, journal, config } = live;
  const saver = live.saver!;
  const cancellation = live.cancellation.createChild();
  const stop = () => {
    cancellation.stop(new InfrastructureError(runEndedError));
    return cancellation.reason;
  };
  let newCallCount = 0;
  const openCalls = ({ attempt }: KernelParts): DryCalls => ({
    async standIn({ request, child }, run) {
      if (request.kind === "wait" && !child) return await run();
      if (++newCallCount > maxNewCalls) throw stop();
      return undefined;
    },
    onCall({ slot }) {
      if (!attempt.outer && slots.delete(slot) && slots.size === 0) stop();
    },
  });
  const dryRun: DryRun = { keepPaused: () => undefined, openCalls };
  try {
    await journal.flush();
    const load = (ns: string, checkpointId?: string) => saver.get(record.spec.threadId, ns, checkpointId);
    const head = (await load(""))!;
    const options = { saver, ports, zones, dryRun, cancellation, load, stop };
    const scope = { ...createDryScope({ plan, record, head, residency }, options), config };
    const loop = new GraphLoop({ scope, plan, ns: "", trace: undefined });
    loop.initialize();
    loop.load(head, false);
    await loop.replayStep();
  } catch {
    // Plain code may fail on a stand-in. The held call then keeps waiting for the real replay.
  } finally {
    stop();
    cancellation.release();
  }
  return slots.size === 0;
}

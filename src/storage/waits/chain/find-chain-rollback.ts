/**
 * Extends a rollback over a parent's suspensions. The engine decides when a parent that waits for children leaves memory and
 * continues as a wake run, so that decision must not change which steps are undone.
 */

import { AgentmaticError } from "../../../errors.ts";
import { findRollback, type Rollback } from "../../../run/lifecycle/multitask-strategies.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { eachRun, maxRunsPerQuery } from "../../../run/store/run-store-interface.ts";
import { openInterrupts, readResumeValues } from "../../checkpoint/format/decode-stored-interrupts.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { wakeInputOf } from "../wake-run-request.ts";

/** Like `findRollback`. Throws `FailedPrecondition` if retention has deleted a run that must be undone. */
export function findChainRollback(saver: Saver, record: RunRecord): Promise<Rollback | undefined> {
  return findRollback(saver, record, (displacing, base) => listSuspendedRuns(saver, displacing, base));
}

/** Returns the displaced parent's runs in order, from its last input, answer or wait to its suspension at `base`. */
async function listSuspendedRuns(saver: Saver, record: RunRecord, base: string): Promise<RunRecord[]> {
  const { threadId, kind } = record.spec;
  if (kind !== "input") return [];
  const runs = new Map<string | undefined, RunRecord>();
  const query = { threadId, statuses: ["interrupted", "cancelled"], limit: maxRunsPerQuery, strict: false } as const;
  for await (const run of eachRun(saver, query)) if (run.ticket < record.ticket) runs.set(run.spec.runId, run);
  const last = [...runs.values()]
    .map((run) => runs.get(displacedPauseOf(run, record)))
    .find((run) => run?.state.status === "interrupted" && run.state.outcome?.checkpointId === base);
  if (!last || !(await pausedOnlyForChildren(saver, last))) return [];
  const suspended = [last];
  for (let wake = wakeInputOf(last.spec); wake; wake = wakeInputOf(suspended[0]!.spec)) {
    const earlier = runs.get(wake.after);
    if (!earlier) {
      const text = `whenBusy: cannot roll back run ${wake.after}, which has expired. Submit the input again to keep its steps.`;
      throw new AgentmaticError("FailedPrecondition", text);
    }
    if (!(await pausedOnlyForChildren(saver, earlier))) break;
    suspended.unshift(earlier);
  }
  return suspended;
}

/** Returns the ID of the paused run whose work `displacing` stopped at `run`, if it stopped any there. */
function displacedPauseOf({ spec, state, ticket }: RunRecord, displacing: RunRecord): string | undefined {
  const wake = wakeInputOf(spec);
  if (wake?.cancel) return wake.displacedBy === displacing.spec.runId ? wake.after : undefined;
  if (ticket < displacing.spec.displaces!.fromTicket) return undefined;
  // An interrupted run was suspended just as its cancellation arrived.
  return state.status === "interrupted" ? spec.runId : wake?.after;
}

/** False if the paused step also slept or waited for a signal. Such a wait is the user's, and a rollback stops at it. */
async function pausedOnlyForChildren(saver: Saver, { spec, state }: RunRecord): Promise<boolean> {
  const checkpointId = state.outcome?.checkpointId;
  const writes = (checkpointId && (await saver.get(spec.threadId, "", checkpointId))?.writes) || [];
  const resumed = writes.filter(({ kind }) => kind === "resume").flatMap(readResumeValues);
  const kinds = [...openInterrupts(writes), ...resumed].flatMap(({ wait }) => wait?.kind ?? []);
  return kinds.length > 0 && kinds.every((kind) => kind === "child");
}

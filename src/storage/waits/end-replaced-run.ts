import type { Ports } from "../../ports.ts";
import { cancelPause } from "../../run/lifecycle/state-transitions.ts";
import { AuditWriter } from "../../run/residency/audit/audit-writer.ts";
import { replacedError } from "../../run/run-places.ts";
import { awaitsItsTurn, type RunRecord } from "../../run/run-record.ts";
import { eachRun, maxRunsPerQuery } from "../../run/store/run-store-interface.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { leaveLinesAround } from "./lines/leave-lines.ts";
import { announceReplacedRun, expectEndReports } from "./thread-runs/end-reports.ts";
import { announceThreadChange } from "./thread-watchers.ts";

/**
 * Cancels a paused run whose question new input is about to replace. Call it under the new run's claim, once its input has been
 * validated and before it is committed.
 */
export async function endReplacedRun(saver: Saver, paused: RunRecord, ports: Ports): Promise<void> {
  await expectEndReports(saver, paused, ports);
  const ended = await leaveLinesAround(saver, ports, [paused], () => storeReplacement(saver, paused, ports));
  if (!ended) return;
  announceThreadChange(saver, ended.spec.threadId);
  announceReplacedRun(saver, ended);
}

async function storeReplacement(saver: Saver, paused: RunRecord, ports: Ports): Promise<RunRecord | undefined> {
  const { runId, residency } = paused.spec;
  for (
    let run: RunRecord | undefined = paused;
    run?.state.pause;
    run = await saver.getRun(runId, { omitInput: true })
  ) {
    const state = cancelPause(run, replacedError, ports.clock.wallMs());
    if (residency) await AuditWriter.forMaintenance(saver, ports).recordEnd(run, "cancelled");
    const ended = await saver.waits.replaceRun(run, { state });
    if (ended) return ended;
  }
  return undefined;
}

/** A thread has at most one paused run, because new input ends the one before it. The record has no input. */
export async function readPausedRun(saver: Saver, threadId: string): Promise<RunRecord | undefined> {
  const query = {
    threadId,
    statuses: ["interrupted"],
    omitInput: true,
    strict: false,
    limit: maxRunsPerQuery,
  } as const;
  for await (const run of eachRun(saver, query)) if (run.state.pause && !awaitsItsTurn(run.state)) return run;
  return undefined;
}

/** Whether new input has replaced the run at its pause. */
export function wasReplacedAtPause({ state: { status, outcome } }: RunRecord): boolean {
  return status === "cancelled" && outcome?.error?.details?.reason === "replaced" && outcome.checkpointId !== null;
}

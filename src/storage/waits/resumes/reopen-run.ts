import type { Ports } from "../../../ports.ts";
import {
  type ReopeningCause,
  reopenedState,
  withVersion,
  wokenState,
} from "../../../run/lifecycle/pause-transitions.ts";
import type { RunRecord, RunSpec } from "../../../run/run-record.ts";
import { activeRun } from "../../../run/store/run-store-interface.ts";
import { keyBypassError } from "../../../run/workflow-key.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { threadBusy } from "../../checkpoint/store-errors.ts";
import { readPausedRun } from "../end-replaced-run.ts";
import { renewEndReports } from "../thread-runs/end-reports.ts";
import { announceThreadChange } from "../thread-watchers.ts";
import { wakeRun } from "../wake-run.ts";

/** The process that continues a run. */
export interface ReopeningHost {
  readonly saver: Saver;
  readonly ports: Ports;
  /** Present if the host has an `onRunEnd`. It stores the run's pending report. */
  readonly registerReport?: ((spec: RunSpec, saver: Saver) => Promise<void>) | undefined;
  /** Set if the host has a gate, which registers the webhook and end report of a run with places once the run leaves its lines. */
  readonly hasGate?: true;
}

export interface ReopenOptions extends ReopeningCause {
  readonly coordinator: string | null;
  /** The graph version that continues the run. Default: its own. */
  readonly version?: string | undefined;
  /** Replaces the run's spec. The run must then have been read with its input. */
  readonly spec?: RunSpec | undefined;
  /** The URL that the message sets, if any. */
  readonly webhook?: string | undefined;
  /** Set if the run applies input. Other work would continue from the state of the run that it has waited for. */
  readonly mayQueue?: boolean | undefined;
}

/**
 * Queues the next attempt of a `failed`, `cancelled` or `dead` run. Returns undefined if `run` is out of date.
 *
 * @throws `ThreadBusy` if another run has the thread, unless `mayQueue` is set. The run then stays due until its turn.
 */
export async function reopenRun(
  host: ReopeningHost,
  run: RunRecord,
  { coordinator, version, spec, webhook, mayQueue, ...cause }: ReopenOptions,
): Promise<RunRecord | undefined> {
  const { saver, ports } = host;
  checkMayReopen(host, run);
  await renewEndReports(host, run, webhook);
  const atMs = ports.clock.wallMs();
  const from = {
    ...withVersion(run, reopenedState(run, atMs, cause), version),
    revision: run.state.revision,
  };
  const reopened = mayQueue
    ? await wakeRun(saver, run, { coordinator, atMs, from, spec })
    : await saver.waits.replaceRun(run, { state: wokenState(from, coordinator, atMs), spec, active: true });
  if (!reopened) return await checkThreadIsFree(saver, run);
  announceThreadChange(saver, run.spec.threadId);
  return reopened;
}

/** Throws `InvalidArgument` if the run could execute beside another one of its key, which it gave up when it ended. */
export function checkMayReopen({ hasGate }: ReopeningHost, run: RunRecord): void {
  if (!hasGate && run.spec.places?.[0]?.isKey) throw keyBypassError(run.spec.graph.name);
}

async function checkThreadIsFree(saver: Saver, { spec: { runId, threadId } }: RunRecord): Promise<undefined> {
  const holder = (await activeRun(saver, threadId)) ?? (await readPausedRun(saver, threadId));
  if (holder?.active && holder.spec.runId !== runId) throw threadBusy(threadId, holder.spec.runId);
  return undefined;
}

/** Carries a chat's answer through a durable wait. */

import type { RunRecord } from "../../run/run-record.ts";
import type { RunHandle } from "../../run/runner-interface.ts";
import { awaitNextAttempt, awaitWakeUp, isDue, isPausedAt } from "../../storage/waits/await-wake-up.ts";
import { wasReplacedAtPause } from "../../storage/waits/end-replaced-run.ts";
import { pendingWaits, readWaitingHead } from "../../storage/waits/pending-waits.ts";
import type { OpenThread } from "../state-graph/compiled-graph.ts";

export interface ChatWait {
  readonly runId: string;
  /** A wait can last days, so a response stays open only this long. */
  readonly maxWaitMs: number;
  /** Sleeps that end later than this are not waited for at all. */
  readonly horizonMs: number;
}

/** The run once it has left its pause, or else why the answer does not continue. */
export type AfterWait = Pick<RunHandle, "runId"> | "still-waiting" | "sleeps-longer" | "replaced" | "cancelled";

export async function followChatWait(
  thread: OpenThread,
  { runId, maxWaitMs, horizonMs }: ChatWait,
): Promise<AfterWait> {
  const { saver, ports, cluster } = thread;
  const timeout = new AbortController();
  const cancelTimer = ports.timers.after(maxWaitMs, () => timeout.abort());
  try {
    const paused = await saver.getRun(runId, { omitInput: true });
    if (!paused?.state.pause) return afterPause(paused);
    if (await sleepsBeyond(thread, paused, ports.clock.wallMs() + horizonMs)) return "sleeps-longer";
    // Without a cluster, joining a due run wakes it.
    const run = await (cluster
      ? awaitNextAttempt(thread, paused, timeout.signal, 0)
      : awaitWakeUp(saver, paused, ports, { signal: timeout.signal, untilDue: true }));
    const isWaiting = run && isPausedAt(run, paused.state.attempt) && (cluster || !isDue(run, ports));
    return isWaiting ? "still-waiting" : afterPause(run);
  } finally {
    cancelTimer();
  }
}

function afterPause(run: RunRecord | undefined): AfterWait {
  if (!run || wasReplacedAtPause(run)) return "replaced";
  return run.state.status === "cancelled" ? "cancelled" : { runId: run.spec.runId };
}

async function sleepsBeyond({ saver }: OpenThread, { spec, state }: RunRecord, limitMs: number): Promise<boolean> {
  if ((state.pause?.dueMs ?? 0) <= limitMs) return false;
  const waits = pendingWaits(await readWaitingHead(saver, spec.threadId));
  return waits.length > 0 && waits.every(({ wait }) => wait.kind === "sleep");
}

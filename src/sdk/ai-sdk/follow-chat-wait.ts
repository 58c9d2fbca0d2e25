/** Carries a chat's answer through a durable wait. */

import { anyone, type RunRecord } from "../../run/run-record.ts";
import type { RunHandle } from "../../run/runner-interface.ts";
import { awaitWakeUp, isDue } from "../../storage/waits/await-wake-up.ts";
import { pendingWaits, readWaitingHead } from "../../storage/waits/pending-waits.ts";
import { wasReplacedAtPause } from "../../storage/waits/thread-runs/end-replaced-run.ts";
import { wakeRun } from "../../storage/waits/wake-run.ts";
import type { OpenThread } from "../state-graph/compiled-graph.ts";

export interface ChatWait {
  readonly runId: string;
  /** A wait can last days, so a response stays open only this long. */
  readonly maxWaitMs: number;
  /** Sleeps that end later than this are not waited for at all. */
  readonly horizonMs: number;
}

/** The run once it has left its pause, or else why the answer does not continue. */
export type AfterWait = Pick<RunHandle, "runId"> | "still-waiting" | "sleeps-longer" | "replaced";

export async function followChatWait(
  thread: OpenThread,
  { runId, maxWaitMs, horizonMs }: ChatWait,
): Promise<AfterWait> {
  const { saver, ports, cluster } = thread;
  const timeout = new AbortController();
  const cancelTimer = ports.timers.after(maxWaitMs, () => timeout.abort());
  try {
    let run = await saver.getRun(runId, { omitInput: true });
    if (run?.state.pause && (await sleepsBeyond(thread, run, ports.clock.wallMs() + horizonMs))) return "sleeps-longer";
    // A run that is due while another holds its thread cannot be woken from here.
    for (let mayWake = true; run?.state.pause; ) {
      if (mayWake && isDue(run, ports)) {
        const woken = await wakeRun(saver, run, { coordinator: cluster ? anyone : null, atMs: ports.clock.wallMs() });
        mayWake = !woken?.state.pause || !cluster;
        run = woken ?? (await saver.getRun(runId, { omitInput: true }));
        if (!run?.state.pause) break;
      }
      if (timeout.signal.aborted) return "still-waiting";
      const { attempt } = run.state;
      run = await awaitWakeUp(saver, run, ports, { signal: timeout.signal, untilDue: mayWake });
      if (run?.state.attempt !== attempt) break;
    }
    return !run || wasReplacedAtPause(run) ? "replaced" : { runId };
  } finally {
    cancelTimer();
  }
}

async function sleepsBeyond({ saver }: OpenThread, { spec, state }: RunRecord, limitMs: number): Promise<boolean> {
  if ((state.pause?.dueMs ?? 0) <= limitMs) return false;
  const waits = pendingWaits(await readWaitingHead(saver, spec.threadId));
  return waits.length > 0 && waits.every(({ wait }) => wait.kind === "sleep");
}

/** Carries a chat's answer through a durable wait, so that the client sees one run. */

import type { RunRecord } from "../../run/run-record.ts";
import type { RunHandle } from "../../run/runner-interface.ts";
import type { FollowPolicy } from "../../storage/waits/chain/follow-policy.ts";
import type { WaitStatus } from "../../storage/waits/read-wait-status.ts";
import type { OpenThread } from "../state-graph/compiled-graph.ts";

export interface ChatWait {
  readonly runId: string;
  /** A wait can last days, so a response stays open only this long. */
  readonly maxWaitMs: number;
  /** Sleeps that end later than this are not waited for at all. */
  readonly horizonMs: number;
  readonly wake: (waiting: RunRecord) => Promise<RunHandle>;
}

/** The run that continues the answer, or else why there is none. */
export type AfterWait = Pick<RunHandle, "runId"> | "still-waiting" | "sleeps-longer" | "replaced";

export async function followChatWait(
  thread: OpenThread,
  { runId, maxWaitMs, horizonMs, wake }: ChatWait,
): Promise<AfterWait> {
  const { waits, ports } = thread;
  const limitMs = ports.clock.wallMs() + horizonMs;
  const timeout = new AbortController();
  const sleepsLonger = (status: WaitStatus) =>
    status.kind === "waiting" && status.waits.every(({ wait }) => wait.kind === "sleep" && wait.untilMs! > limitMs);
  const policy: FollowPolicy = {
    answers: "await",
    leaves: (_run, status) => timeout.signal.aborted || sleepsLonger(status),
    signal: timeout.signal,
  };
  const cancelTimer = ports.timers.after(maxWaitMs, () => timeout.abort());
  try {
    return await waits.chain.follow<AfterWait>(runId, policy, async (outcome) => {
      if (outcome.kind === "over") return "replaced";
      if (outcome.kind === "continued") return outcome.next.spec;
      if (outcome.kind === "due") return await wake(outcome.run);
      return sleepsLonger(outcome.status) ? "sleeps-longer" : "still-waiting";
    });
  } finally {
    cancelTimer();
  }
}

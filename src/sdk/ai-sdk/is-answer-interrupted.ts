/** Finds out whether the process of a chat's running answer has died. Only that process has the text that the page has shown. */
import { sleep, systemPorts } from "../../ports.ts";
import { isRepeatedAttempt, type RunRecord } from "../../run/run-record.ts";
import { activeRun } from "../../run/store/run-store-interface.ts";
import type { OpenThread } from "../state-graph/compiled-graph.ts";

/** With the default leases, a process renews its claims every 1.5 seconds, or 3.3 if it has only a checkpointer. */
const maxSilenceMs = 4_000;
const pollMs = 100;

/** True if the run has been handed off, or if its process shows no sign of life. A wrong guess only makes a message wait for its turn. */
export async function isAnswerInterrupted({ saver, runner }: OpenThread, threadId: string): Promise<boolean> {
  const first = await activeRun(saver, threadId);
  let run: RunRecord | undefined = first;
  for (let waitedMs = 0; first && run && first.state.base !== undefined; waitedMs += pollMs) {
    const { status, owner, lease } = run.state;
    if (isRepeatedAttempt(run.state) && !run.state.pause) return true;
    if (status !== "running" || runner.isOwnerAlive?.(owner!)) return false;
    if (lease !== first.state.lease || run.headSeq !== first.headSeq) return false;
    if (waitedMs >= maxSilenceMs) return true;
    await sleep(systemPorts.timers, pollMs);
    run = await saver.getRun(first.spec.runId, { omitInput: true });
  }
  return false;
}

/** Finds out whether the process of a chat's running answer has died. Only that process has the text that the page has shown. */
import { sleep, systemPorts } from "../../ports.ts";
import { isRepeatedAttempt, pastAttempts, type RunRecord } from "../../run/run-record.ts";
import { activeRun } from "../../run/store/run-store-interface.ts";
import type { OpenThread } from "../state-graph/compiled-graph.ts";

/** With the default leases, a process renews its claims every 1.5 seconds, or 3.3 if it has only a checkpointer. */
const maxSilenceMs = 4_000;
const pollMs = 100;
const minRecoveryMs = 30_000;

/** True if the run is recovering from a hand-off, or if its process shows no sign of life. A wrong guess only makes a message wait for its turn. */
export async function isAnswerInterrupted({ saver, runner }: OpenThread, threadId: string): Promise<boolean> {
  const first = await activeRun(saver, threadId);
  let run: RunRecord | undefined = first;
  for (let waitedMs = 0; first && run && first.state.base !== undefined; waitedMs += pollMs) {
    const { status, owner, lease } = run.state;
    if (isRecovering(run)) return true;
    if (status !== "running" || runner.isOwnerAlive?.(owner!)) return false;
    if (lease !== first.state.lease || run.headSeq !== first.headSeq) return false;
    if (waitedMs >= maxSilenceMs) return true;
    await sleep(systemPorts.timers, pollMs);
    run = await saver.getRun(first.spec.runId, { omitInput: true });
  }
  return false;
}

/** An agent may work for hours after a deploy, so messages stop it again once it has made progress and its page has had time to follow. */
function isRecovering({ state, headSeq }: RunRecord): boolean {
  if (!isRepeatedAttempt(state) || state.pause) return false;
  const hasCommitted = state.status === "running" && headSeq > (state.claimSeq ?? headSeq);
  const handOff = pastAttempts(state).at(-1);
  return !hasCommitted || !handOff || systemPorts.clock.wallMs() - handOff.atMs < minRecoveryMs;
}

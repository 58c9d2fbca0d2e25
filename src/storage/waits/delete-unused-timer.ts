import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { dueTimeOf } from "../../run/store/timer-documents.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { raisedWaits, readWaitingHead, type WaitInterrupt } from "./pending-waits.ts";
import { readWaitStatus } from "./read-wait-status.ts";

/**
 * Deletes the timer of waits that ended before their time limit. It never rejects, because a timer that stays has no
 * effect and is deleted when it is due.
 */
export async function deleteUnusedTimer(saver: Saver, waits: readonly WaitInterrupt[], ports: Ports): Promise<void> {
  for (const [runId, timer] of new Map(waits.map(({ owner, timer }) => [owner, timer]))) {
    if (runId === undefined || !timer || dueTimeOf(timer.key) <= ports.clock.wallMs()) continue;
    try {
      const run = await saver.getRun(runId);
      const kind = run && (await readWaitStatus(saver, run, ports)).kind;
      if (kind === "none" || kind === "woken") await saver.deleteDocument(timer.key, timer.version);
    } catch (thrown) {
      ports.logger.log("debug", "Failed to delete an unused timer", { runId, code: AgentmaticError.from(thrown).code });
    }
  }
}

/** Like `deleteUnusedTimer`, for the waits in the thread's latest checkpoint. */
export async function deleteCancelledTimer(saver: Saver, threadId: string, ports: Ports): Promise<void> {
  const reading = readWaitingHead(saver, threadId).then((head) => (head ? raisedWaits(head) : []));
  await deleteUnusedTimer(saver, await reading.catch(() => []), ports);
}

import type { Ports } from "../../ports.ts";
import type { RunRecord } from "../../run/run-record.ts";
import { maxDocumentsPerQuery } from "../../run/store/document-store-interface.ts";
import { decodeTimer, dueTimeOf, timerPrefix } from "../../run/store/timer-documents.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { readWaitStatus } from "../../storage/waits/read-wait-status.ts";

/**
 * Returns when a scheduler would wake the run, or undefined if it never would. It goes by the stored timers, so that a
 * crash which loses one fails the check.
 */
export async function findWakeTime(saver: Saver, run: RunRecord, ports: Ports): Promise<number | undefined> {
  for (const timer of await saver.listDocuments({ prefix: timerPrefix, limit: maxDocumentsPerQuery })) {
    if (decodeTimer(timer).runId !== run.spec.runId) continue;
    const dueMs = dueTimeOf(timer.key);
    const clock = { monotonicMs: () => ports.clock.monotonicMs(), wallMs: () => dueMs };
    if ((await readWaitStatus(saver, run, { ...ports, clock })).kind === "due") return dueMs;
  }
  return undefined;
}

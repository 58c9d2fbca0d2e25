/**
 * The timer of a task that waits for a run to end. It backs off while the run is unfinished, so that a backlog is not polled. Its keys
 * are deterministic, so all processes write the same one.
 */
import { AgentmaticError } from "../../errors.ts";
import { type DocumentWrite, writeDocument } from "./collections.ts";
import type { DocumentStore } from "./document-store-interface.ts";
import { encodeTimer, type Timer, type TimerTask, taskDelayMs } from "./timer-documents.ts";

export type BackoffTask = Extract<TimerTask, { readonly storedAtMs: number }>;

const maxIntervalMs = 3_600_000;

/** Stores the first of the task's timers that is due after `nowMs`. */
export async function storeNextTimer(
  store: DocumentStore,
  run: Timer,
  task: BackoffTask,
  nowMs: number,
): Promise<void> {
  try {
    await writeDocument(store, encodeNextTimer(run, task, nowMs));
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "Conflict")) throw thrown;
  }
}

/** The timer is due after 30 seconds, 2, 8 and 32 minutes, and then hourly. */
function encodeNextTimer({ runId, threadId }: Timer, task: BackoffTask, nowMs: number): DocumentWrite {
  const startMs = Math.floor(task.storedAtMs);
  let ageMs = taskDelayMs;
  while (startMs + ageMs <= nowMs) ageMs += Math.min(3 * ageMs, maxIntervalMs);
  return encodeTimer({ runId, threadId, task, dueMs: startMs + ageMs }, { next: () => task.id });
}

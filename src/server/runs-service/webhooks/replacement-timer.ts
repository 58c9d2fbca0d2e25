/**
 * Sends a paused run's final webhook if new input replaces its question and that input's coordinator dies. The timer backs off
 * while the new run is unfinished, so that a backlog is not polled. Its keys are deterministic, so all coordinators write the same one.
 */
import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { type DocumentWrite, writeDocument } from "../../../run/store/collections.ts";
import { deleteIfUnchanged } from "../../../run/store/document-scans-and-updates.ts";
import type { DocumentStore } from "../../../run/store/document-store-interface.ts";
import { encodeTimer, type Timer, type TimerTask, taskDelayMs } from "../../../run/store/timer-documents.ts";

type ReplacementTask = Extract<TimerTask, { readonly kind: "report-replaced" }>;

const maxIntervalMs = 3_600_000;

/** Returns a function that deletes the timer once the caller has made the report itself. */
export async function storeReplacementTimer(
  store: DocumentStore,
  run: Timer,
  earlierRunId: string,
  { clock, ids }: Pick<Ports, "clock" | "ids">,
): Promise<() => Promise<void>> {
  const task = { kind: "report-replaced", earlierRunId, id: ids.next(), storedAtMs: clock.wallMs() } as const;
  const first = encodeNextTimer(run, task, task.storedAtMs);
  await writeDocument(store, first);
  return async () => {
    const next = encodeNextTimer(run, task, clock.wallMs());
    await deleteIfUnchanged(store, first);
    if (next.key !== first.key) await deleteIfUnchanged(store, next);
  };
}

/** Stores the successor of a timer that is due. */
export async function postponeReplacementTimer(
  store: DocumentStore,
  run: Timer,
  task: ReplacementTask,
  nowMs: number,
): Promise<void> {
  try {
    await writeDocument(store, encodeNextTimer(run, task, nowMs));
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "Conflict")) throw thrown;
  }
}

/** The timer is due after 30 seconds, 2, 8 and 32 minutes, and then hourly. */
function encodeNextTimer({ runId, threadId }: Timer, task: ReplacementTask, nowMs: number): DocumentWrite {
  const startMs = Math.floor(task.storedAtMs);
  let ageMs = taskDelayMs;
  while (startMs + ageMs <= nowMs) ageMs += Math.min(3 * ageMs, maxIntervalMs);
  return encodeTimer({ runId, threadId, task, dueMs: startMs + ageMs }, { next: () => task.id });
}

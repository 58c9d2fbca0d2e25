/** Sends a paused run's final webhook if new input replaces its question and that input's coordinator dies. */
import type { Ports } from "../../ports.ts";
import { encodeNextTimer } from "../../run/store/backoff-timer.ts";
import { writeDocument } from "../../run/store/collections.ts";
import { deleteIfUnchanged } from "../../run/store/document-scans-and-updates.ts";
import type { DocumentStore } from "../../run/store/document-store-interface.ts";
import type { Timer } from "../../run/store/timer-documents.ts";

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

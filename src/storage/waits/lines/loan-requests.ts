/**
 * Asks a coordinator to lend a holder's permit to a run that the holder waits for. If that run is in no line, the coordinator notes its
 * children instead, because a residency rule may keep the holder from listing them.
 */

import { hashJson } from "../../../run/request/metadata.ts";
import type { RunSpec } from "../../../run/run-record.ts";
import { putIfAbsent } from "../../../run/store/document-scans-and-updates.ts";
import type { DocumentStore } from "../../../run/store/document-store-interface.ts";
import { encodeReminder } from "./line-documents.ts";

const listenersByStore: WeakMap<DocumentStore, Set<() => void>> = new WeakMap();

/** Stores a due reminder, which any coordinator may act on. Those of this process read it at once. */
export async function requestLoan(
  store: DocumentStore,
  { runId, createdAtMs }: RunSpec,
  lender: string,
): Promise<void> {
  await putIfAbsent(store, encodeReminder({ runId, lender }, createdAtMs, { next: () => hashJson(lender, 12) }));
  for (const listener of listenersByStore.get(store) ?? []) listener();
}

/** Returns a function that removes the listener. */
export function onLoanRequested(store: DocumentStore, listener: () => void): () => void {
  const listeners = listenersByStore.get(store) ?? new Set();
  listenersByStore.set(store, listeners.add(listener));
  return () => void listeners.delete(listener);
}

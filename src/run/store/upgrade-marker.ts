/** The document that says that a store holds no more data in the unindexed form of releases before 0.3. Each zone's store has its own. */

import { putIfAbsent, readDocumentVersion } from "./document-scans-and-updates.ts";
import type { DocumentStore } from "./document-store-interface.ts";

const key = "feature/indexed";
/** The marker is never deleted, so a process stops reading it once it has seen it. */
const upgradedStores: WeakSet<DocumentStore> = new WeakSet();

/** Needs no encryption key, because only the marker's existence counts. */
export async function isUpgraded(store: DocumentStore & { readonly shared: boolean }): Promise<boolean> {
  // A store that is not shared holds only what this process has written.
  if (!store.shared || upgradedStores.has(store)) return true;
  if ((await readDocumentVersion(store, key)) === undefined) return false;
  upgradedStores.add(store);
  return true;
}

export async function markUpgraded(store: DocumentStore): Promise<void> {
  await putIfAbsent(store, { key, version: "1", value: new TextEncoder().encode('{"format":1}') });
  upgradedStores.add(store);
}

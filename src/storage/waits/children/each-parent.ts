import type { ParentRef } from "../../../run/run-record.ts";
import { isUnreadable } from "../../../run/store/document-scans-and-updates.ts";
import type { DocumentStore, StoredDocument } from "../../../run/store/document-store-interface.ts";
import { childPrefix, decodeChildDocument, logKeyPrefix } from "./child-documents.ts";

/** Yields the parent of each log whose keys have this prefix, from the one after `last`. It reads one document per log. */
export async function* eachParent(
  store: DocumentStore,
  within: string = childPrefix,
  last?: ParentRef,
): AsyncGenerator<ParentRef, void> {
  // "~" sorts after the separators that follow the run's hash.
  for (let after = last ? `${logKeyPrefix(last)}~` : within; ; ) {
    const [document] = await store.listDocuments({ prefix: childPrefix, within, after, limit: 1, strict: false });
    if (!document?.key.startsWith(within)) return;
    after = `${/^[^/]*\/[^/]*\/\w*/.exec(document.key)?.[0] ?? document.key}~`;
    const parent = readParent(document);
    if (parent) yield parent;
  }
}

function readParent(document: StoredDocument): ParentRef | undefined {
  try {
    return decodeChildDocument(document).parent;
  } catch (thrown) {
    if (isUnreadable(thrown)) return undefined;
    throw thrown;
  }
}

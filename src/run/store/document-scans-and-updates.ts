/** Scans and read-modify-write helpers for a `DocumentStore`. */
import { AgentmaticError } from "../../errors.ts";
import { type DocumentWrite, writeDocument } from "./collections.ts";
import {
  type DocumentStore,
  type DocumentsQuery,
  readDocument,
  type StoredDocument,
  type StoredFields,
} from "./document-store-interface.ts";
import { noProgress, type SweepProgress } from "./sweeps/sweep-progress.ts";

/** Pages are small because an item of the long-term store can be a megabyte. */
const pageSize = 100;
/** One writer wins each compare-and-set race, so this many concurrent writers of one document all succeed. */
const maxAttempts = 100;

/** Iterates in key order over the documents whose key extends `keyPrefix`, which starts with a collection name. */
export async function* eachDocument(
  store: DocumentStore,
  keyPrefix: string,
  options: Pick<DocumentsQuery, "after" | "strict" | "omitValues"> = {},
): AsyncGenerator<StoredDocument, void> {
  for await (const page of eachDocumentPage(store, keyPrefix, options)) yield* page;
}

/** Like `eachDocument`, but yields non-empty pages. */
export async function* eachDocumentPage(
  store: DocumentStore,
  keyPrefix: string,
  { after = keyPrefix, limit = pageSize, ...options }: Partial<Omit<DocumentsQuery, "prefix" | "within">>,
): AsyncGenerator<readonly StoredDocument[], undefined> {
  const prefix = keyPrefix.slice(0, keyPrefix.indexOf("/") + 1);
  const within = keyPrefix.slice(0, keyPrefix.lastIndexOf("/") + 1);
  for (;;) {
    const page = await store.listDocuments({ prefix, within, after, limit, ...options });
    const matching = page.filter(({ key }) => key.startsWith(keyPrefix));
    if (matching.length > 0) yield matching;
    if (matching.length < limit) return;
    after = page.at(-1)!.key;
  }
}

/** Repeats a read-modify-write while it fails with `Conflict`. An update can lose a race to each of the `writes` of another. */
export async function retryOnConflict<T>(update: () => Promise<T>, writes = 1): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await update();
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "Conflict") || attempt === maxAttempts * writes) throw thrown;
    }
  }
}

/** Returns false if the key already has a document with another version. */
export async function putIfAbsent(store: DocumentStore, put: Omit<DocumentWrite, "expected">): Promise<boolean> {
  try {
    await writeDocument(store, { ...put, expected: null });
    return true;
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "Conflict")) return false;
    throw thrown;
  }
}

/** Returns false if the document was kept because it has changed since it was read. */
export async function deleteIfUnchanged(
  store: DocumentStore,
  { key, version }: Pick<StoredDocument, "key" | "version">,
): Promise<boolean> {
  try {
    await store.deleteDocument(key, version);
    return true;
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "Conflict")) return false;
    throw thrown;
  }
}

/** Returns the stored version, if any, even of a document that cannot be decrypted. */
export async function readDocumentVersion(store: DocumentStore, key: string): Promise<string | undefined> {
  try {
    return (await store.getDocument(key))?.version;
  } catch (thrown) {
    if (isUnreadable(thrown) && typeof thrown.details.version === "string") return thrown.details.version;
    throw thrown;
  }
}

/** Deletes the document whatever its version, even if it cannot be decrypted. */
export function deleteByKey(store: DocumentStore, key: string): Promise<void> {
  return retryOnConflict(async () => {
    const version = await readDocumentVersion(store, key);
    if (version !== undefined) await store.deleteDocument(key, version);
  });
}

/** Whether stored data is corrupt, has a newer format, or needs an encryption key that this process lacks. */
export function isUnreadable(thrown: unknown): thrown is AgentmaticError {
  return AgentmaticError.is(thrown, "DataLoss", "FailedPrecondition");
}

/** Visits a collection's documents. One that is unreadable, or leads `visit` to unreadable data, is skipped. */
export async function sweepDocuments(
  store: DocumentStore,
  prefix: string,
  visit: (document: StoredDocument) => Promise<void>,
  progress: SweepProgress = noProgress,
): Promise<void> {
  const after = progress.begin(prefix);
  if (after === undefined) return;
  for await (const document of eachDocument(store, prefix, { after: after || prefix, strict: false })) {
    try {
      await visit(document);
    } catch (thrown) {
      if (!isUnreadable(thrown)) throw thrown;
    }
    await progress.advance(document.key);
  }
}

/** Like `readDocument`, and throws `FailedPrecondition` if the document is newer than `format`. */
export function readVersionedDocument(document: StoredDocument, format: number): StoredFields {
  const fields = readDocument(document);
  if (fields.format <= format) return fields;
  const text = `Document ${document.key} has format ${fields.format}, but this version reads format ${format}. Upgrade agentmatic.`;
  throw new AgentmaticError("FailedPrecondition", text);
}

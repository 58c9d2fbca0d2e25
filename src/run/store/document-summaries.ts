/**
 * Lets a search select store items and thread records without loading other owners' documents.
 *
 * A summary has its document's name and version, and is written after it. If a crash or a release before 0.3 has left it
 * missing or outdated, the next search loads that document once and writes the summary.
 */
import { AgentmaticError } from "../../errors.ts";
import { type DocumentKey, type DocumentWrite, writeDocument } from "./collections.ts";
import {
  deleteByKey,
  deleteIfUnchanged,
  eachDocumentPage,
  isUnreadable,
  readDocumentVersion,
  readVersionedDocument,
} from "./document-scans-and-updates.ts";
import type { DocumentStore, StoredDocument } from "./document-store-interface.ts";
import { noProgress, type SweepProgress } from "./sweeps/sweep-progress.ts";

export interface DocumentSummary {
  /** The result of `packTerms`. */
  readonly terms: string;
}

type DocumentVersion = Pick<StoredDocument, "key" | "version">;

const format = 1;
/** A collision only causes a document to be loaded and checked. */
const termDigits = 8;
const summarizedPrefixes = ["item/", "thread/"];

export function packTerms(terms: readonly string[]): string {
  return terms.map((term) => term.slice(0, termDigits)).join(" ");
}

export function hasTerms(summary: DocumentSummary, terms: readonly string[]): boolean {
  return terms.every((term) => summary.terms.includes(term.slice(0, termDigits)));
}

/** Thread records need no summaries in a store that indexes them. */
export function isSummarized(store: DocumentStore & { readonly searchIndex?: unknown }, key: string): boolean {
  return key.startsWith("item/") || (key.startsWith("thread/") && !store.searchIndex);
}

/** `expected` is the document's previous version. Never rejects, because the document is already stored. */
export async function writeSummary(
  store: DocumentStore,
  { key, version }: DocumentVersion,
  summary: DocumentSummary,
  expected: string | null,
): Promise<void> {
  const write = {
    key: summaryKey(key),
    version,
    value: new TextEncoder().encode(JSON.stringify({ format, ...summary })),
  };
  const create = () => createSummary(store, key, write);
  const replaceOutdated = async (thrown: unknown) => {
    if (!AgentmaticError.is(thrown, "Conflict")) return;
    await deleteSummary(store, key);
    await create();
  };
  await (expected === null ? create() : writeDocument(store, { ...write, expected }))
    .catch(replaceOutdated)
    .catch(() => {});
}

/**
 * A write that expects no summary would succeed after an erasure. This therefore stores an empty reservation, checks the document,
 * and replaces the reservation. An erasure deletes the document and then its summary, so the check or the replacement fails.
 */
async function createSummary(
  store: DocumentStore,
  documentKey: string,
  write: Omit<DocumentWrite, "expected">,
): Promise<void> {
  const reservation = { key: write.key, version: `${write.version}.reserved`, value: new Uint8Array() };
  await writeDocument(store, { ...reservation, expected: null });
  if ((await readDocumentVersion(store, documentKey)) === write.version)
    await writeDocument(store, { ...write, expected: reservation.version });
  else await deleteSummary(store, documentKey);
}

export function deleteSummary(store: DocumentStore, documentKey: string): Promise<void> {
  return deleteByKey(store, summaryKey(documentKey));
}

/** Yields the key and the current summary of each document whose key extends `keyPrefix`. */
export async function* eachSummary<Summary extends DocumentSummary>(
  store: DocumentStore,
  keyPrefix: string,
  summarize: (document: StoredDocument) => Summary,
): AsyncGenerator<[key: string, summary: Summary], void> {
  let after = keyPrefix;
  for await (const page of eachDocumentPage(store, keyPrefix, { omitValues: true })) {
    const range = { after: summaryKey(after), strict: false };
    const { value: stored = [] } = await eachDocumentPage(store, summaryKey(keyPrefix), range).next();
    const byKey = new Map(stored.map((summary) => [summary.key, summary]));
    for (const listed of page) {
      const summary =
        (await readSummary<Summary>(store, listed, byKey.get(summaryKey(listed.key)))) ??
        (await rebuildSummary(store, listed.key, summarize));
      if (summary) yield [listed.key, summary];
      after = listed.key;
    }
  }
}

/** Returns one document's summary, unless it is missing or outdated. The key must end in a hash. */
export async function findSummary<Summary>(store: DocumentStore, key: string): Promise<Summary | undefined> {
  // Only a listing gives a version without its value.
  const pages = eachDocumentPage(store, key.slice(0, -1), { omitValues: true, limit: 1 });
  const listed = (await pages.next()).value?.[0];
  return listed?.key === key ? await readSummary<Summary>(store, listed) : undefined;
}

/** Deletes the summaries of versions that are gone, which crashes and releases before 0.3 have left behind. */
export async function deleteObsoleteSummaries(
  store: DocumentStore,
  progress: SweepProgress = noProgress,
): Promise<void> {
  for (const prefix of summarizedPrefixes) {
    const last = progress.begin(summaryKey(prefix));
    if (last === undefined) continue;
    const after = last || prefix;
    const documents = eachDocumentPage(store, prefix, { after, omitValues: true });
    let current: readonly StoredDocument[] | undefined = [];
    for await (const page of eachDocumentPage(store, summaryKey(prefix), {
      after: summaryKey(after),
      omitValues: true,
    })) {
      for (const summary of page) {
        const key = prefix + summary.key.slice(summaryKey(prefix).length);
        while (current && (current.at(-1)?.key ?? "") < key) current = (await documents.next()).value;
        const isCurrent = current?.some((document) => document.key === key && document.version === summary.version);
        if (!isCurrent) await deleteIfUnchanged(store, summary);
        await progress.advance(key);
      }
    }
  }
}

async function readSummary<Summary>(
  store: DocumentStore,
  { key, version }: DocumentVersion,
  listed?: StoredDocument,
): Promise<Summary | undefined> {
  try {
    const stored = listed ?? (await store.getDocument(summaryKey(key)));
    const fields = stored?.version === version ? readVersionedDocument(stored, format) : undefined;
    return typeof fields?.terms === "string" ? (fields as Summary) : undefined;
  } catch (thrown) {
    if (!isUnreadable(thrown)) throw thrown;
    // A store ignores a write of the version that it already has.
    await deleteSummary(store, key);
    return undefined;
  }
}

async function rebuildSummary<Summary extends DocumentSummary>(
  store: DocumentStore,
  key: string,
  summarize: (document: StoredDocument) => Summary,
): Promise<Summary | undefined> {
  const document = await store.getDocument(key);
  if (!document) return undefined;
  const summary = summarize(document);
  await writeSummary(store, document, summary, null);
  return summary;
}

function summaryKey(documentKey: string): DocumentKey {
  return documentKey.replace("/", "summary/") as DocumentKey;
}

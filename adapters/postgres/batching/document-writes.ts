/** Sends the document writes of one statement. Each is a compare-and-set with an outcome of its own. */
import { byteLiteral } from "../sql/array-literals.ts";
import { batchTableParameters } from "../sql/batch-as-array-parameters.ts";
import { documentColumns, indexedDocumentColumns } from "../sql/documents.ts";
import type { StoreContext } from "../store-context.ts";

export type SearchColumns = readonly [createdMs: number | null, terms: string | null, embedding: string | null];

export interface DocumentEntry {
  readonly key: string;
  /** Null if the document must not exist. */
  readonly expected: string | null;
  /** Absent for a deletion. Without `search`, the search columns stay as they are. */
  readonly put?: { readonly version: string; readonly value: Uint8Array; readonly search: SearchColumns | undefined };
}

export function documentBytes({ put }: DocumentEntry): number {
  return put ? put.value.length + (put.search?.[2]?.length ?? 0) : 0;
}

/** Returns false for each entry that conflicts. No two entries may have the same key. */
export async function writeDocuments(store: StoreContext, entries: readonly DocumentEntry[]): Promise<boolean[]> {
  if (entries.length === 1) return [await writeOne(store, entries[0]!)];
  const { writeDocuments, writeIndexedDocuments } = store.statements;
  const [statement, columns] = entries.some(({ put }) => put?.search)
    ? [writeIndexedDocuments, indexedDocumentColumns]
    : [writeDocuments, documentColumns];
  const rows = entries.map(({ key, expected, put }) => [
    key,
    put?.version ?? null,
    expected,
    put?.value ?? null,
    ...(put?.search ? [1, ...put.search] : [null, null, null, null]),
  ]);
  const conflicts = await store.client.run(statement, batchTableParameters(columns, rows), { batch: true });
  const ordinals = new Set(conflicts.map(([ordinal]) => Number(ordinal)));
  return entries.map((_, index) => !ordinals.has(index + 1));
}

/** A single write is cheaper without the batch's arrays and joins. */
async function writeOne(
  { client, statements, reads }: StoreContext,
  { key, expected, put }: DocumentEntry,
): Promise<boolean> {
  if (!put) {
    const deleted = await client.run(statements.deleteDocument, [key, expected]);
    return deleted.length > 0 || (await reads.document.read(key)).length === 0;
  }
  const { version, value, search } = put;
  const given = [key, version, byteLiteral(value), ...(search ?? [])];
  const written = await (expected === null
    ? client.run(search ? statements.insertIndexedDocument : statements.insertDocument, given)
    : client.run(search ? statements.updateIndexedDocument : statements.updateDocument, [...given, expected]));
  return written.length > 0;
}

/** Document operations. Each compare-and-set runs in one transaction and is therefore atomic. */
import {
  checkDocument,
  checkDocumentKey,
  type DocumentPut,
  type DocumentsQuery,
  documentConflict,
  documentRange,
  type StoredDocument,
} from "../../../src/run/store/document-store-interface.ts";
import type { SqliteSession } from "../connection/connection.ts";
import {
  deleteDocument,
  replaceDocument,
  selectDocument,
  selectDocuments,
  selectDocumentVersions,
} from "../sql/statements.ts";
import { indexThreadRecord } from "./search.ts";

interface Row {
  readonly key: string;
  readonly version: string;
  readonly value: Uint8Array;
}

export function find(session: SqliteSession, key: string): StoredDocument | undefined {
  checkDocumentKey(key);
  const row = session.sql<Row>(selectDocument).get(key);
  return row && { ...row };
}

export function put(session: SqliteSession, wanted: DocumentPut): void {
  checkDocument(wanted);
  const { key, version, expected, value } = wanted;
  const found = find(session, key)?.version ?? null;
  if (found === version) return;
  if (found !== expected) throw documentConflict(key);
  indexThreadRecord(session, wanted);
  session.sql(replaceDocument).run(key, version, value);
}

export function remove(session: SqliteSession, key: string, expected: string): void {
  const found = find(session, key);
  if (found && found.version !== expected) throw documentConflict(key);
  session.sql(deleteDocument).run(key);
}

export function list(session: SqliteSession, query: DocumentsQuery): StoredDocument[] {
  const { from, after, to } = documentRange(query);
  return session
    .sql<Row>(query.omitValues ? selectDocumentVersions : selectDocuments)
    .all(from, after, to, query.limit)
    .map((row) => ({ ...row, value: row.value ?? new Uint8Array() }));
}

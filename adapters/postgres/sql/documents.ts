/** SQL for versioned documents, and the mapping of its rows. */
import type { StoredDocument } from "../../../src/run/store/document-store-interface.ts";
import { bytes, nameRow, type Row } from "./rows.ts";

export interface DocumentStatements {
  readonly getDocument: string;
  readonly insertDocument: string;
  readonly updateDocument: string;
  /** These also set the search columns. Other documents avoid them, so that they work before the columns exist. */
  readonly insertIndexedDocument: string;
  readonly updateIndexedDocument: string;
  readonly deleteDocument: string;
  readonly listDocuments: string;
  readonly listDocumentVersions: string;
}

export function documentStatements(schema: string): DocumentStatements {
  return {
    getDocument: `SELECT key, version, value FROM ${schema}.documents WHERE key = $1`,
    insertDocument: `INSERT INTO ${schema}.documents AS d (key, version, value) VALUES ($1, $2, $3::text::bytea)
      ON CONFLICT (key) DO UPDATE SET version = d.version WHERE d.version = excluded.version RETURNING d.key`,
    updateDocument: `UPDATE ${schema}.documents SET version = $2, value = $3::text::bytea
      WHERE key = $1 AND version IN ($2, $4) RETURNING key`,
    insertIndexedDocument: `INSERT INTO ${schema}.documents AS d (key, version, value, created_ms, terms, embedding)
      VALUES ($1, $2, $3::text::bytea, $4::bigint, $5::text::text[], $6::text::real[])
      ON CONFLICT (key) DO UPDATE SET version = d.version WHERE d.version = excluded.version RETURNING d.key`,
    updateIndexedDocument: `UPDATE ${schema}.documents SET version = $2, value = $3::text::bytea,
      created_ms = $4::bigint, terms = $5::text::text[], embedding = $6::text::real[]
      WHERE key = $1 AND version IN ($2, $7) RETURNING key`,
    deleteDocument: `DELETE FROM ${schema}.documents WHERE key = $1 AND version = $2 RETURNING key`,
    listDocuments: `SELECT key, version, value FROM ${schema}.documents
      WHERE key >= $1 AND key > $2 AND key < $3 ORDER BY key LIMIT $4::bigint`,
    listDocumentVersions: `SELECT key, version, ''::bytea AS value FROM ${schema}.documents
      WHERE key >= $1 AND key > $2 AND key < $3 ORDER BY key LIMIT $4::bigint`,
  };
}

export function toDocument(row: Row): StoredDocument {
  const { key, version, value } = nameRow(["key", "version", "value"], row);
  return { key: String(key), version: String(version), value: bytes(value) };
}

/** SQL for versioned documents, and the mapping of its rows. */
import type { StoredDocument } from "../../../src/run/store/document-store-interface.ts";
import { batchTableSql, type Columns } from "./batch-as-array-parameters.ts";
import { bytes, nameRow, type Row } from "./rows.ts";

export interface DocumentStatements {
  readonly getDocument: string;
  readonly insertDocument: string;
  readonly updateDocument: string;
  /** These also set the search columns. */
  readonly insertIndexedDocument: string;
  readonly updateIndexedDocument: string;
  readonly deleteDocument: string;
  /** These take a batch of `documentColumns` or `indexedDocumentColumns`, and return the ordinals of its conflicts. */
  readonly writeDocuments: string;
  readonly writeIndexedDocuments: string;
  readonly listDocuments: string;
  readonly listDocumentVersions: string;
}

export function documentStatements(schema: string): DocumentStatements {
  return {
    getDocument: `SELECT key, document_version, value FROM ${schema}.documents WHERE key = $1`,
    insertDocument: `INSERT INTO ${schema}.documents AS d (key, document_version, value) VALUES ($1, $2, $3::text::bytea)
      ON CONFLICT (key) DO UPDATE SET document_version = d.document_version WHERE d.document_version = excluded.document_version RETURNING d.key`,
    updateDocument: `UPDATE ${schema}.documents SET document_version = $2, value = $3::text::bytea
      WHERE key = $1 AND document_version IN ($2, $4) RETURNING key`,
    insertIndexedDocument: `INSERT INTO ${schema}.documents AS d (key, document_version, value, created_ms, terms, embedding)
      VALUES ($1, $2, $3::text::bytea, $4::bigint, $5::text::text[], $6::text::real[])
      ON CONFLICT (key) DO UPDATE SET document_version = d.document_version WHERE d.document_version = excluded.document_version RETURNING d.key`,
    updateIndexedDocument: `UPDATE ${schema}.documents SET document_version = $2, value = $3::text::bytea,
      created_ms = $4::bigint, terms = $5::text::text[], embedding = $6::text::real[]
      WHERE key = $1 AND document_version IN ($2, $7) RETURNING key`,
    deleteDocument: `DELETE FROM ${schema}.documents WHERE key = $1 AND document_version = $2 RETURNING key`,
    writeDocuments: writeBatch(schema, false),
    writeIndexedDocuments: writeBatch(schema, true),
    listDocuments: `SELECT key, document_version, value FROM ${schema}.documents
      WHERE key >= $1 AND key > $2 AND key < $3 ORDER BY key LIMIT $4::bigint`,
    listDocumentVersions: `SELECT key, document_version, ''::bytea AS value FROM ${schema}.documents
      WHERE key >= $1 AND key > $2 AND key < $3 ORDER BY key LIMIT $4::bigint`,
  };
}

/** A null `version` deletes the document, and a null `expected` creates it. */
export const documentColumns: Columns = [
  ["key", "text"],
  ["version", "text"],
  ["expected", "text"],
  ["value", "bytea"],
];

export const indexedDocumentColumns: Columns = [
  ...documentColumns,
  ["is_indexed", "bigint"],
  ["created_ms", "bigint"],
  ["terms", "text"],
  ["embedding", "text"],
];

/**
 * Applies the same conditions as the single statements, to a batch in which each key appears once. All existing rows are locked
 * first, and the others are inserted afterwards, each in the order of their keys, so that batches do not deadlock (P18).
 * The insert's condition on `locked` is always true, and only makes it wait for the locks.
 */
function writeBatch(schema: string, isIndexed: boolean): string {
  const search = isIndexed ? { created_ms: "bigint", terms: "text[]", embedding: "real[]" } : {};
  const forSearch = (sql: (name: string, type: string) => string) =>
    Object.entries(search)
      .map(([name, type]) => `, ${sql(name, type)}`)
      .join("");
  // The array keeps a plan that was made for an empty table from scanning the whole index.
  const isLocked = "d.key = b.key AND d.key = ANY (ARRAY(SELECT key FROM locked))";
  return `WITH batch AS MATERIALIZED (${batchTableSql(isIndexed ? indexedDocumentColumns : documentColumns, "key")}
    ), locked AS MATERIALIZED (
      SELECT b.*, d.document_version AS stored FROM batch b CROSS JOIN LATERAL (
        SELECT d.document_version FROM ${schema}.documents d WHERE d.key = b.key FOR UPDATE) d
    ), updated AS (
      UPDATE ${schema}.documents d SET document_version = b.version, value = b.value
        ${forSearch((name, type) => `${name} = CASE WHEN b.is_indexed = 1 THEN b.${name}::${type} ELSE d.${name} END`)}
      FROM locked b WHERE ${isLocked} AND b.version IS NOT NULL AND b.expected IS NOT NULL
        AND b.stored IN (b.version, b.expected) RETURNING b.n
    ), deleted AS (
      DELETE FROM ${schema}.documents d USING locked b
      WHERE ${isLocked} AND b.version IS NULL AND b.stored = b.expected RETURNING b.n
    ), inserted AS (
      INSERT INTO ${schema}.documents AS d (key, document_version, value${forSearch((name) => name)})
      SELECT b.key, b.version, b.value${forSearch((name, type) => `b.${name}::${type}`)} FROM batch b
      WHERE b.expected IS NULL AND (SELECT count(*) FROM locked) >= 0
      ON CONFLICT (key) DO UPDATE SET document_version = d.document_version WHERE d.document_version = excluded.document_version RETURNING d.key
    )
    SELECT b.n FROM batch b WHERE CASE
      WHEN b.expected IS NULL THEN b.key NOT IN (SELECT key FROM inserted)
      WHEN b.version IS NOT NULL THEN b.n NOT IN (SELECT n FROM updated)
      ELSE b.n IN (SELECT n FROM locked) AND b.n NOT IN (SELECT n FROM deleted) END`;
}

export function toDocument(row: Row): StoredDocument {
  const { key, version, value } = nameRow(["key", "version", "value"], row);
  return { key: String(key), version: String(version), value: bytes(value) };
}

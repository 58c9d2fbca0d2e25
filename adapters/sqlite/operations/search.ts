/** Executes search statements, and indexes the metadata of runs and thread records. */
import type { DocumentPut } from "../../../src/run/store/document-store-interface.ts";
import { threadRecordPrefix } from "../../../src/run/store/thread-record.ts";
import type { SearchParameters } from "../../host/search/sql-dialect-interface.ts";
import type { SqliteSession } from "../connection/connection.ts";
import { deleteThreadTerms, insertRunTerm, insertThreadTerm, updateTimeTerm } from "../sql/search.ts";

export function executeSearch(session: SqliteSession, statement: string, parameters: SearchParameters): unknown[][] {
  const values: (string | number | null)[] = [];
  const text = statement.replaceAll(/@(\w+)/g, (_match, name: string) => {
    const value = parameters[name];
    values.push(typeof value === "object" ? JSON.stringify(value) : (value ?? null));
    return "?";
  });
  return session
    .sql(text)
    .all(...values)
    .map((row) => Object.values(row));
}

export function indexRun(session: SqliteSession, rowId: number, terms: string): void {
  for (const term of terms.split(" ")) session.sql(insertRunTerm).run(rowId, term);
}

export function indexThreadRecord(session: SqliteSession, { key, index }: DocumentPut): void {
  if (!index) return;
  const threadId = key.slice(threadRecordPrefix.length);
  session.sql(deleteThreadTerms).run(threadId);
  // This row comes first, or the record would be marked as outdated.
  if (index.updatedAtMs !== undefined) session.sql(insertThreadTerm).run(threadId, updateTimeTerm, index.updatedAtMs);
  for (const term of ["", ...index.terms]) session.sql(insertThreadTerm).run(threadId, term, index.createdAtMs);
}

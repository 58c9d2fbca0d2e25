/** Admits a run inside a transaction of the application, which may use any driver. It needs no connection of its own. */

import { Buffer } from "node:buffer";
import { AgentmaticError, invalid } from "../../../src/errors.ts";
import type { Admitted, TransactionalAdmission } from "../../../src/run/store/run-store-interface.ts";
import { type AdmitEntry, admitParameters } from "../batching/statement-parameters.ts";
import { admitTables } from "../sql/runs.ts";
import type { StoreContext } from "../store-context.ts";

/** The server joins these words. Some drivers quote the statement in every error, so it must not contain the joined text. */
const conflictWords = ["agentmatic: runId is", "already in use"] as const;
const maxCauses = 8;

/**
 * Returns the record that a new run will have if the transaction commits. Throws `AlreadyExists` if its ID belongs to another
 * submission, which also fails the transaction. Other errors of the application's driver pass unchanged.
 */
export async function admitInTransaction(
  store: StoreContext,
  transaction: TransactionalAdmission,
  entry: AdmitEntry,
): Promise<Admitted> {
  const { spec, state } = entry;
  const executing = transaction.execute(buildStatement(store, (await store.ready()).id, transaction, entry));
  // Some drivers send a query only once it is awaited.
  if (typeof executing?.then !== "function")
    throw invalid("transaction", "must return the query's promise, as in (text) => client.query(text)");
  try {
    await executing;
  } catch (thrown) {
    if (!isConflict(thrown)) throw thrown;
    const text = `Run ${spec.runId} already exists with another input, owner or start time, or a busy thread has that ID. Roll the transaction back, and use another runId.`;
    throw new AgentmaticError("AlreadyExists", text, { details: { field: "runId" } });
  }
  return { record: { spec, state, ticket: 1, active: true, headSeq: 0 }, created: true };
}

/**
 * The statement has no parameters and returns no rows, so it needs no code for any driver. It therefore raises an error unless the
 * run is stored, which also keeps the application's own writes from committing alone. A run that has no submission hash, such as one
 * from the runs API, is compared by its input.
 *
 * It is plain SQL, because `pg_stat_statements` would keep a `DO` block with all its values. Plain SQL cannot raise an error, so the
 * statement casts the message to a number.
 */
function buildStatement(
  { schema }: StoreContext,
  storeId: string,
  { documents, submissionHashes }: TransactionalAdmission,
  entry: AdmitEntry,
): string {
  const values = admitParameters([entry]) as (string | Uint8Array)[];
  const given = (number: number | string) => `(SELECT value_${number} FROM given)`;
  const declare = (value: string | Uint8Array) => given(values.push(value));
  const runId = declare(entry.spec.runId);
  const specHas = (text: string) => `position(${declare(Buffer.from(text))} in s.spec) > 0`;
  const hasSameInput = `${specHas(entry.spec.inputHash)} AND NOT ${specHas('"submissionHash":')}`;
  const isSame = entry.spec.submissionHash
    ? [...submissionHashes.map(specHas), hasSameInput].join(" OR ")
    : specHas(entry.spec.inputHash);
  // A residency rule or audit record outlives its thread, and must not be replaced by that of a run which reuses the ID.
  const writes = documents.map(
    (
      { key, version, value },
      index,
    ) => `document_${index} AS (INSERT INTO ${schema}.documents (key, document_version, value)
      SELECT ${[key, version, value].map(declare).join(", ")} FROM admitted ON CONFLICT (key) DO NOTHING)`,
  );
  // The statement's snapshot lacks a run that was committed while the statement waited for the thread's lock. Only an upsert can read
  // that run. If no such run exists, the upsert inserts an empty row, which fails the check below and is rolled back.
  const winner = `winner AS (INSERT INTO ${schema}.specs AS s (run_id, spec, input)
      SELECT run_id, '', '' FROM entry WHERE NOT EXISTS (SELECT FROM admitted)
      ON CONFLICT (run_id) DO UPDATE SET from_checkpoint_id = s.from_checkpoint_id RETURNING s.spec)`;
  const verdict = `verdict AS MATERIALIZED (SELECT CASE
      WHEN (SELECT store_id FROM ${schema}.meta) IS DISTINCT FROM ${declare(storeId)}
        THEN 'agentmatic: this transaction is not in the database of the app''s store'
      WHEN NOT EXISTS (SELECT FROM admitted) AND NOT EXISTS (
        SELECT FROM (SELECT spec FROM ${schema}.specs WHERE run_id = ${runId} UNION ALL SELECT spec FROM winner) s
        WHERE ${isSame})
        THEN '${conflictWords[0]} ' || '${conflictWords[1]}' END AS problem)`;
  // Only an empty thread is accepted, because the thread's owner has not been checked and might be another tenant.
  const admission = admitTables(schema, false, true).replaceAll(/\$(\d+)/g, (_match, number: string) => given(number));
  const constants = values.map((value, index) => `${toConstant(value)} AS value_${index + 1}`);
  return `WITH given AS MATERIALIZED (SELECT ${constants.join(",\n      ")}),
    ${[admission, ...writes, winner, verdict].join(",\n    ")}
    SELECT problem::integer FROM verdict WHERE problem IS NOT NULL`;
}

/** Hexadecimal digits mean the same to every driver and under every server setting, so a value can never become SQL. */
function toConstant(value: string | Uint8Array): string {
  const bytes = `decode('${Buffer.from(value).toString("hex")}', 'hex')`;
  return typeof value === "string" ? `convert_from(${bytes}, 'UTF8')` : bytes;
}

/** An ORM wraps the driver's error in its own. */
function isConflict(thrown: unknown, depth = 0): boolean {
  const { message, cause } = (thrown ?? {}) as Partial<Error>;
  return String(message).includes(conflictWords.join(" ")) || (depth < maxCauses && isConflict(cause, depth + 1));
}

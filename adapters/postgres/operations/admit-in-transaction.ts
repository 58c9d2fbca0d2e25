/** Admits a run inside a transaction of the application, which may use any driver. It needs no connection of its own. */

import { Buffer } from "node:buffer";
import { AgentmaticError, invalid } from "../../../src/errors.ts";
import type { Admitted, TransactionalAdmission } from "../../../src/run/store/run-store-interface.ts";
import { type AdmitEntry, admitParameters } from "../batching/statement-parameters.ts";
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
 */
function buildStatement(
  { statements, schema }: StoreContext,
  storeId: string,
  { documents, submissionHashes }: TransactionalAdmission,
  entry: AdmitEntry,
): string {
  const values = admitParameters([entry]) as (string | Uint8Array)[];
  const declare = (value: string | Uint8Array) => `value_${values.push(value)}`;
  const runId = declare(entry.spec.runId);
  const specHas = (text: string) => `position(${declare(Buffer.from(text))} in s.spec) > 0`;
  const hasSameInput = `${specHas(entry.spec.inputHash)} AND NOT ${specHas('"submissionHash":')}`;
  const isSame = entry.spec.submissionHash
    ? [...submissionHashes.map(specHas), hasSameInput].join(" OR ")
    : specHas(entry.spec.inputHash);
  // A residency rule or audit record outlives its thread, and must not be replaced by that of a run which reuses the ID.
  const writes = documents.map(
    ({ key, version, value }) => `INSERT INTO ${schema}.documents (key, version, value)
        VALUES (${[key, version, value].map(declare).join(", ")}) ON CONFLICT (key) DO NOTHING;`,
  );
  const body = `IF (SELECT store_id FROM (${statements.identity}) identity) IS DISTINCT FROM ${declare(storeId)} THEN
      RAISE 'agentmatic: this transaction is not in the database of the app''s store';
    END IF;
    ${statements.admit.reject.replaceAll(/\$(\d+)/g, "value_$1")} INTO admitted_row;
    IF admitted_row.tickets IS NOT NULL THEN
      ${writes.join("\n      ")}
    ELSIF NOT EXISTS (SELECT FROM ${schema}.specs s WHERE s.run_id = ${runId} AND (${isSame})) THEN
      RAISE '${conflictWords[0]} %', '${conflictWords[1]}' USING ERRCODE = 'unique_violation';
    END IF;`;
  return `DO $$ DECLARE admitted_row record;
    ${values.map((value, index) => `value_${index + 1} ${toConstant(value)};`).join("\n    ")}
  BEGIN
    ${body}
  END $$`;
}

/** Hexadecimal digits mean the same to every driver and under every server setting, so a value can never become SQL. */
function toConstant(value: string | Uint8Array): string {
  const bytes = `decode('${Buffer.from(value).toString("hex")}', 'hex')`;
  return typeof value === "string" ? `text := convert_from(${bytes}, 'UTF8')` : `bytea := ${bytes}`;
}

/** An ORM wraps the driver's error in its own. */
function isConflict(thrown: unknown, depth = 0): boolean {
  const { message, cause } = (thrown ?? {}) as Partial<Error>;
  return String(message).includes(conflictWords.join(" ")) || (depth < maxCauses && isConflict(cause, depth + 1));
}

/** Admits a run inside a transaction of the application, which may use any driver. */

import { Buffer } from "node:buffer";
import { invalid } from "../../../src/errors.ts";
import type { Admission, Admitted } from "../../../src/run/store/run-store-interface.ts";
import { runIdReused } from "../../../src/storage/checkpoint/store-errors.ts";
import { type AdmitEntry, admitParameters } from "../batching/statement-parameters.ts";
import { nameRecordRow, toRecord } from "../sql/run-record-columns.ts";
import type { StoreContext } from "../store-context.ts";

/** Returns the record that the run will have if the transaction commits. Errors of the application's driver pass unchanged. */
export async function admitInTransaction(
  store: StoreContext,
  { spec, transaction }: Admission,
  entry: AdmitEntry,
): Promise<Admitted> {
  const [row] = await store.reads.run.read(spec.runId);
  if (row) {
    const record = toRecord(nameRecordRow(row));
    if (record.spec.inputHash !== spec.inputHash) throw runIdReused(spec.runId);
    return { record, created: false };
  }
  const executing = transaction!(buildStatement(store, (await store.checkIds({})).id, entry));
  // Some drivers send a query only once it is awaited.
  if (typeof executing?.then !== "function")
    throw invalid("transaction", "must return the query's promise, as in (text) => client.query(text)");
  await executing;
  return { record: { spec, state: entry.state, ticket: 1, active: true, headSeq: 0 }, created: true };
}

/**
 * The statement has no parameters and returns no rows, so it needs no code for any driver. It therefore raises an error whenever
 * it has not stored the run, which also keeps the application's own writes from committing alone.
 */
function buildStatement({ statements }: StoreContext, storeId: string, entry: AdmitEntry): string {
  const { runId, inputHash } = entry.spec;
  const values = [...admitParameters([entry]), storeId, runId, Buffer.from(inputHash)] as (string | Uint8Array)[];
  const [storeIdValue, runIdValue, hashValue] = [2, 1, 0].map((fromEnd) => `value_${values.length - fromEnd}`);
  return `DO $$ DECLARE admitted_row record;
    ${values.map((value, index) => `value_${index + 1} ${toConstant(value)};`).join("\n    ")}
  BEGIN
    IF (SELECT store_id FROM (${statements.identity}) identity) IS DISTINCT FROM ${storeIdValue} THEN
      RAISE 'agentmatic: this transaction is not in the database of the app''s store';
    END IF;
    ${statements.admit.reject.replaceAll(/\$(\d+)/g, "value_$1")} INTO admitted_row;
    IF NOT EXISTS (${statements.findSpec.replace("$1", runIdValue!).replace("$2", hashValue!)}) THEN
      RAISE 'agentmatic: runId belongs to a run with other input, or to a busy thread';
    END IF;
  END $$`;
}

/** Hexadecimal digits mean the same to every driver and under every server setting, so a value can never become SQL. */
function toConstant(value: string | Uint8Array): string {
  const bytes = `decode('${Buffer.from(value).toString("hex")}', 'hex')`;
  return typeof value === "string" ? `text := convert_from(${bytes}, 'UTF8')` : `bytea := ${bytes}`;
}

/**
 * Passes a batch to one statement as a table, with one array parameter per column. The SQL and the parameter encoding
 * are both here because they must agree.
 *
 * Binary values are concatenated into one final parameter and addressed by offset and length. The server parses array
 * literals character by character, which takes longer than storing a few kilobytes of state.
 */
import { Buffer } from "node:buffer";
import { intArray, textArray } from "./array-literals.ts";

export type Columns = readonly (readonly [name: string, type: "text" | "bigint" | "bytea"])[];

export type Value = string | number | Uint8Array | null;

/**
 * Returns a query that yields the batch's rows with their ordinal `n`, sorted by the column `orderBy`. Its parameters
 * start at $1.
 */
export function batchTableSql(columns: Columns, orderBy = "thread_id"): string {
  const sent = arraysOf(columns);
  const arrays = sent.map(([, type], index) => `$${index + 1}::${type}[]`).join(", ");
  const values = columns.map(([name, type]) =>
    type === "bytea" ? `substr($${sent.length + 1}::bytea, ${name}_at::int, ${name}_bytes::int) AS ${name}` : name,
  );
  return `SELECT ${values.join(", ")}, n FROM (
      SELECT * FROM unnest(${arrays}) WITH ORDINALITY AS u (${sent.map(([name]) => name).join(", ")}, n)
      ORDER BY u.${orderBy} COLLATE "C") u`;
}

/** Returns the number of the first parameter that `batchTableSql` does not use. */
export function nextParameterNumber(columns: Columns): number {
  return arraysOf(columns).length + (hasBytes(columns) ? 2 : 1);
}

/** Encodes the parameters for `batchTableSql`. Each row lists its values in column order. */
export function batchTableParameters(columns: Columns, rows: readonly (readonly Value[])[]): Value[] {
  const parameters: Value[] = [];
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  const appendBytes = (value: Uint8Array | null) => {
    if (value === null) return null;
    chunks.push(value);
    bytes += value.length;
    return bytes - value.length + 1;
  };
  columns.forEach(([, type], index) => {
    const values = columnOf(rows, index);
    if (type === "text") parameters.push(textArray(values as (string | null)[]));
    else if (type === "bigint") parameters.push(intArray(values as (number | null)[]));
    else {
      const all = values as (Uint8Array | null)[];
      parameters.push(intArray(all.map(appendBytes)), intArray(all.map((value) => value?.length ?? 0)));
    }
  });
  if (hasBytes(columns)) parameters.push(Buffer.concat(chunks, bytes));
  return parameters;
}

/** Omits trailing nulls, because `unnest` pads shorter arrays. */
function columnOf(rows: readonly (readonly Value[])[], index: number): Value[] {
  let length = rows.length;
  while (length > 0 && rows[length - 1]![index] === null) length--;
  const values = new Array<Value>(length);
  for (let at = 0; at < length; at++) values[at] = rows[at]![index]!;
  return values;
}

function arraysOf(columns: Columns): Columns {
  return columns.flatMap(([name, type]): Columns => {
    return type === "bytea" ? ["at", "bytes"].map((part) => [`${name}_${part}`, "bigint"]) : [[name, type]];
  });
}

function hasBytes(columns: Columns): boolean {
  return columns.some(([, type]) => type === "bytea");
}

// Checks that the server decodes batch parameters into the original rows.
import postgres from "postgres";
import { expect, test } from "vitest";
import {
  batchTableParameters,
  batchTableSql,
  type Columns,
  nextParameterNumber,
  type Value,
} from "../../../../../adapters/postgres/sql/batch-as-array-parameters.ts";
import { bytes } from "../../../../../adapters/postgres/sql/rows.ts";
import { PostgresFixture } from "../fixture.ts";

const columns: Columns = [
  ["thread_id", "text"],
  ["first", "bytea"],
  ["note", "text"],
  ["second", "bytea"],
];

const everyByte = Uint8Array.from({ length: 256 }, (_, index) => index);
const empty = new Uint8Array(0);

/** Rows are in reverse thread order, to check that the statement sorts them. */
const batches: Readonly<Record<string, Value[][]>> = {
  "no rows": [],
  "no bytes at all": [["a", null, null, empty]],
  "strings that look special but need no escaping": [
    ["c", everyByte, "NULL", null],
    ["b", null, "", everyByte.subarray(92, 95)],
    ["a", empty, " {é,🙂} ", everyByte.subarray(0, 1)],
  ],
  "trailing and interior nulls": [
    ["d", null, null, everyByte],
    ["c", everyByte, "note", null],
    ["b", null, null, empty],
    ["a", null, null, null],
  ],
  "strings with quotes and backslashes": [
    ["b", everyByte.subarray(255), '","', empty],
    ["a", everyByte, "\\", everyByte],
  ],
};

test.each([true, false])("round-trips every row and distinguishes empty from null (prepare: %s)", async (prepare) => {
  await using fixture = await PostgresFixture.open();
  const sql = postgres(fixture.url, { max: 1, fetch_types: false });
  const statement = `SELECT e.*, $${nextParameterNumber(columns)}::text FROM (${batchTableSql(columns)}) e`;
  try {
    for (const [name, rows] of Object.entries(batches)) {
      const found = await sql
        .unsafe(statement, [...batchTableParameters(columns, rows), "after"], { prepare })
        .values();
      const plain = found.map((row) => row.map((value) => (value instanceof Uint8Array ? bytes(value) : value)));
      expect(plain, name).toEqual(rows.map((row, index) => [...row, String(index + 1), "after"]).reverse());
    }
  } finally {
    await sql.end();
  }
});

test("omits a column's trailing nulls", () => {
  const rows = [
    ["a", null, "note", null],
    ["b", null, null, null],
  ];
  expect(batchTableParameters(columns, rows).slice(0, -1)).toEqual(['{"a","b"}', "{}", "{}", '{"note"}', "{}", "{}"]);
});

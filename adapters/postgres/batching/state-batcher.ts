/** Combines the changes of unfinished runs, of which each answer makes two: it wakes its run, and the attempt notes that it has taken it. */

import type { RunRecord } from "../../../src/run/run-record.ts";
import type { Parameter } from "../connection/retrying-client.ts";
import { textArray } from "../sql/array-literals.ts";
import { nameRecordRow, toRecord } from "../sql/run-record-columns.ts";
import type { StoreContext } from "../store-context.ts";
import { Batcher } from "./batcher.ts";
import { byOrdinal, commonOptions } from "./write-batchers.ts";

export interface StateEntry {
  /** The thread's ID, the run's ID, its expected revision, and the new state's columns. */
  readonly values: readonly [threadId: string, runId: string, ...Parameter[]];
  readonly onLost: () => void;
}

/** An entry resolves with `skipped` if it needs the statement that waits for locks and can change the thread's queue. */
export type StateBatcher = Batcher<StateEntry, RunRecord | "stale" | "skipped">;

export function createStateBatcher({ client, statements }: StoreContext): StateBatcher {
  return new Batcher({
    ...commonOptions(() => 2),
    threadId: ({ values: [threadId] }) => threadId,
    bytes: ({ values }) => values.reduce((sum: number, value) => sum + String(value).length, 0),
    canCombine: () => false,
    async send(entries) {
      const columns = entries[0]!.values.map((_, column) =>
        textArray(entries.map(({ values }) => values[column]?.toString() ?? null)),
      );
      const onLost = () => {
        for (const entry of entries) entry.onLost();
      };
      const rows = await client.run(statements.replaceActiveRuns, columns, { onLost, batch: entries.length > 1 });
      const found = byOrdinal(rows.map((values) => nameRecordRow(values, ["ordinal"])));
      return entries.map((_, index) => {
        const row = found.get(index + 1);
        if (!row) return "skipped";
        return row.status === null ? "stale" : toRecord(row);
      });
    },
  });
}

import { expect } from "vitest";
import type { Saver } from "../../../src/mod.ts";
import { recordsOf } from "../../../src/run/former-records.ts";
import type { RunRecord } from "../../../src/run/run-record.ts";
import type { PublicApi } from "./checkout.ts";
import { readHistories } from "./sample-app.ts";
import type { StoreFixture } from "./store-dumps.ts";

/** Every checkpoint must be as the release showed it. So must a record, unless it has paused or has been folded into its run. */
export async function expectSameHistories(api: PublicApi, saver: Saver, fixture: StoreFixture): Promise<void> {
  const [oldRecords, ...oldSnapshots] = fixture.histories as [RunRecord[], ...unknown[]];
  const [runs, ...snapshots] = (await readHistories(api, saver)) as [RunRecord[], ...unknown[]];
  expect(snapshots).toMatchObject(oldSnapshots);
  const identify = ({ runId, ticket, atMs }: { runId: string; ticket: number; atMs: number }) => [runId, ticket, atMs];
  expect(runs.flatMap(recordsOf).map(identify).sort()).toEqual(oldRecords.flatMap(recordsOf).map(identify).sort());
  for (const run of runs) {
    const records = recordsOf(run).map(({ runId }) => oldRecords.find(({ spec }) => spec.runId === runId)!);
    const [first, last] = [records[0]!, records.at(-1)!];
    if (first === last && last.state.status !== "interrupted") expect(run).toMatchObject(first);
    const { runId, threadId, kind, graph, createdAtMs, residency } = first.spec;
    expect(run.spec).toMatchObject({ runId, threadId, kind, graph, createdAtMs, ...(residency && { residency }) });
    expect(run.state.outcome?.checkpointId).toBe(last.state.outcome?.checkpointId);
    // Before release 0.3, an answer was a run of its own, which took the thread from the one that had asked.
    const isReplaced = oldRecords.some(
      ({ spec, ticket }) => spec.threadId === threadId && ticket > last.ticket && spec.kind !== "update",
    );
    expect(run.state.status).toBe(last.state.status === "interrupted" && isReplaced ? "cancelled" : last.state.status);
  }
}

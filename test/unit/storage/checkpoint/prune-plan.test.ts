import { expect, test } from "vitest";
import { type HistoryRow, planPrune } from "../../../../src/storage/checkpoint/prune-plan.ts";

/** Plans the pruning of a thread with one LangGraph.js subgraph call per run. Namespace reads measure the work done. */
function measurePlan(runs: number): { pruned: number; reads: number } {
  const rows: HistoryRow[] = [];
  let reads = 0;
  for (let run = 0; run < runs; run++) {
    for (const ns of [`agent:/=task${run}`, ""]) {
      const seq = rows.length + 1;
      const row = { seq, checkpointId: `c${seq}`, runId: `r${run}`, versions: {}, atMs: 0, hollow: false };
      rows.push({
        ...row,
        get ns() {
          reads += 1;
          return ns;
        },
      });
    }
  }
  return { pruned: planPrune(rows, `c${rows.length}`, {}).checkpoints, reads };
}

test("planning takes linear work in the number of subgraph calls", () => {
  const [small, large] = [measurePlan(500), measurePlan(1_000)];
  expect([small.pruned, large.pruned]).toEqual([998, 1_998]);
  expect(large.reads / small.reads).toBeLessThan(2.1);
});

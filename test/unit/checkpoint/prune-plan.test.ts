import { expect, test } from "vitest";
import { type HistoryRow, planPrune } from "../../../src/checkpoint/prune-plan.ts";

/** Plans the pruning of a thread with one LangGraph.js subgraph call per run. Namespace reads measure the work done. */
function planned(runs: number): { gone: number; looks: number } {
  const rows: HistoryRow[] = [];
  let looks = 0;
  for (let run = 0; run < runs; run++) {
    for (const ns of [`agent:/=task${run}`, ""]) {
      const seq = rows.length + 1;
      const row = { seq, checkpointId: `c${seq}`, runId: `r${run}`, versions: {}, atMs: 0, hollow: false };
      rows.push({
        ...row,
        get ns() {
          looks += 1;
          return ns;
        },
      });
    }
  }
  return { gone: planPrune(rows, `c${rows.length}`, {}).checkpoints, looks };
}

test("planning takes linear work in the number of subgraph calls", () => {
  const [some, more] = [planned(500), planned(1_000)];
  expect([some.gone, more.gone]).toEqual([998, 1_998]);
  expect(more.looks / some.looks).toBeLessThan(2.1);
});

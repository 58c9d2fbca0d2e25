/** Lists the runs of a limit or key from the line's documents, so that a page never reads the rest of a backlog. */

import { invalid } from "../../../errors.ts";
import { createPageBudget } from "../../../run/api/page-budget.ts";
import type { RunsPage, RunView } from "../../../run/api/run-response-types.ts";
import { zoneOf } from "../../../run/ids.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { storesOf } from "../../../storage/search/execute-search.ts";
import { eachWaitingEntry, readHolders } from "../../../storage/waits/lines/line-documents.ts";

export interface LineSearch {
  readonly field: "holdsLine" | "waitsInLine";
  readonly line: string;
  readonly after: string | undefined;
  readonly limit: number;
}

/** `load` resolves with undefined for a run that does not match. The cursor always belongs to a returned run. */
export async function searchLine(
  saver: Saver,
  { field, line, after = "", limit }: LineSearch,
  load: (runId: string) => Promise<RunView | undefined>,
): Promise<RunsPage> {
  if (typeof line !== "string" || !/^([\w-]+::)?[0-9a-f]{32}$/.test(line))
    throw invalid(field, "must be the `line` of a limit or key, as getStats returns it");
  if (typeof after !== "string") throw invalid("after", "must be the `next` cursor of an earlier search");
  if (!(await storesOf(saver)).some(([zone]) => zone === zoneOf(line))) return { runs: [] };
  const members =
    field === "waitsInLine"
      ? eachWaitingEntry(saver, line, after)
      : // Holders come and go between pages, so only their IDs give a stable order.
        (await readHolders(saver, line))
          .toSorted()
          .filter((id) => id > after)
          .map((id) => ({ id, key: id }));
  const runs: RunView[] = [];
  const fillsPage = createPageBudget();
  let [next, isFull] = ["", false];
  for await (const { id, key } of members) {
    const run = await load(id);
    if (!run) continue;
    if (isFull) return { runs, next };
    isFull = runs.push(run) === limit || fillsPage(run);
    next = key;
  }
  return { runs };
}

/** Selects the runs of a bulk action. */
import { client } from "./client.ts";
import type { Run } from "./messages.ts";

export interface Progress {
  /** Aborts when the user stops the work. */
  readonly signal: AbortSignal;
  report(done: number, total?: number): void;
}

export type RunSearch = Parameters<typeof client.searchRuns>[0];

export const maxSelectedRuns = 10_000;
const searchPageSize = 200;

/** Reads every page of a search, up to `maxSelectedRuns`. */
export async function findAllRuns(request: RunSearch, { signal, report }: Progress): Promise<Run[]> {
  const found = new Map<string, Run>();
  let after = "";
  do {
    const page = await client.searchRuns({ ...request, after, limit: searchPageSize }, { signal });
    for (const run of page.runs) found.set(run.runId, run);
    report(found.size);
    after = page.next;
  } while (after && found.size < maxSelectedRuns);
  return [...found.values()].slice(0, maxSelectedRuns);
}

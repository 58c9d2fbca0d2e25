/** Selects the runs of a bulk action. */
import { Code } from "@connectrpc/connect";
import { type FoundRuns, findSuccessors } from "../../../src/run/api/repair/find-successors.ts";
import type { Successors } from "../../../src/run/api/repair/successor-filter.ts";
import type { WaitReason } from "../../../src/run/api/run-response-types.ts";
import type { RunStatus } from "../../../src/run/run-record.ts";
import { client, hasCode } from "./client.ts";
import { type Run, statusName } from "./messages.ts";

export interface Progress {
  /** Aborts when the user stops the work. */
  readonly signal: AbortSignal;
  report(done: number, total?: number): void;
}

export type RunSearch = Parameters<typeof client.searchRuns>[0];

/** `successors` is set if the runs stand for a filter, so that cancelling them also stops the runs that they submit. */
export interface RunSelection {
  readonly runs: readonly Run[];
  readonly successors?: Successors | undefined;
}

export const maxSelectedRuns = 10_000;
const searchPageSize = 200;

export async function selectAllRuns(request: RunSearch, progress: Progress): Promise<RunSelection> {
  const searchedAtMs = Date.now();
  const { runs } = await findAllRuns(request, progress);
  const { filter: { graph, threadId, metadataText } = {}, statuses = [], waitingFor, ...others } = request;
  const search = {
    ...others,
    ...{ graph, threadId, metadataText, waitingFor: waitingFor as WaitReason[] | undefined },
    statuses: statuses.map((status) => statusName(status) as RunStatus),
  };
  const successors = await findSuccessors(search, searchedAtMs, (changes) =>
    // A large store without an index refuses a search for ended runs.
    findAllRuns({ ...request, ...changes, statuses: [] }, { ...progress, report() {} }).catch((error: unknown) =>
      hasCode(error, Code.FailedPrecondition) ? { runs: [] } : Promise.reject(error),
    ),
  );
  return { runs, successors };
}

/** Reads every page of a search, up to `maxSelectedRuns`. */
async function findAllRuns(request: RunSearch, { signal, report }: Progress): Promise<FoundRuns<Run>> {
  const found = new Map<string, Run>();
  let searchedAtMs: number | undefined;
  let after = "";
  do {
    const page = await client.searchRuns({ ...request, after, limit: searchPageSize }, { signal });
    for (const run of page.runs) found.set(run.runId, run);
    report(found.size);
    searchedAtMs ??= page.searchedAtMs;
    after = page.next;
  } while (after && found.size < maxSelectedRuns);
  return { runs: [...found.values()].slice(0, maxSelectedRuns), searchedAtMs };
}

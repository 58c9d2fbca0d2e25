import type { SearchRunsRequest } from "../thread-search-and-store-api.ts";
import { isUnfinishedStatus, type Successors } from "./successor-filter.ts";

/** The store's clock may be behind this process's by this much. */
const clockMarginMs = 2_000;

/**
 * Returns what else a cancellation stops, after a search that began at `searchedAtMs`. A search that selects only ended runs, or has a latest
 * start, has no successors.
 *
 * A descendant that does not exist yet has no status, wait or thread. Each one would match a search for running runs as soon as it started.
 * For any other state, only a run of the same workflow counts as carrying on the cancelled work.
 */
export async function findSuccessors(
  search: SearchRunsRequest,
  searchedAtMs: number,
  findRuns: (
    changes: Pick<SearchRunsRequest, "endedSinceMs" | "holdsLine">,
  ) => Promise<readonly { readonly runId: string }[]>,
): Promise<Successors | undefined> {
  const { graph, tenant, user, metadata, metadataText, excludeChildren } = search;
  const { statuses = [], waitingFor = [], threadId, holdsLine, waitsInLine } = search;
  const { untilMs, endedSinceMs, endedUntilMs, errorGroup } = search;
  if (untilMs ?? endedSinceMs ?? endedUntilMs ?? errorGroup) return undefined;
  if (statuses.length > 0 && !statuses.some(isUnfinishedStatus)) return undefined;
  const selectsRunning = (statuses.length === 0 || statuses.includes("running")) && !waitingFor.length && !waitsInLine;
  const [line, sameWorkflow] = [holdsLine ?? waitsInLine, !selectsRunning || Boolean(threadId)];
  const fields = { graph, tenant, user, metadata, metadataText, excludeChildren, line, sameWorkflow };
  // A search omits a run that ends meanwhile, and may be too early for its successor. An ended run no longer holds its line.
  const changes = { endedSinceMs: Math.floor(searchedAtMs) - clockMarginMs, holdsLine: undefined };
  const ended = selectsRunning ? await findRuns(changes) : [];
  return {
    filter: Object.fromEntries(Object.entries(fields).filter(([, value]) => value)),
    endedRunIds: ended.map(({ runId }) => runId),
  };
}

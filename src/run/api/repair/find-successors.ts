import { systemPorts } from "../../../ports.ts";
import type { SearchRunsRequest } from "../thread-search-and-store-api.ts";
import { isUnfinishedStatus, type Successors } from "./successor-filter.ts";

/** The clock of the process that has ended a run may be behind the server's by this much. */
const clockMarginMs = 2_000;
/** A smaller lead of this process's clock is left to the margin, which saves a second search. */
const maxLeadMs = 500;

/** All pages of a search. */
export interface FoundRuns<Run = { readonly runId: string }> {
  readonly runs: Run[];
  /** The server's time when it read the first page. */
  readonly searchedAtMs?: number | undefined;
}

/**
 * Returns what else a cancellation stops, after a search that began at `searchedAtMs` by this process's clock. A search that selects only ended
 * runs, or has a latest start, has no successors.
 *
 * A descendant that does not exist yet has no status, wait or thread. Each one would match a search for running runs as soon as it started.
 * For any other state, only a run of the same workflow counts as carrying on the cancelled work.
 */
export async function findSuccessors(
  search: SearchRunsRequest,
  searchedAtMs: number,
  findRuns: (changes: Pick<SearchRunsRequest, "endedSinceMs" | "holdsLine">) => Promise<FoundRuns>,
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
  const findEndedSince = (atMs: number) =>
    findRuns({ endedSinceMs: Math.max(0, Math.floor(atMs) - clockMarginMs), holdsLine: undefined });
  const ended = selectsRunning ? await findByServerClock(findEndedSince, searchedAtMs) : [];
  return {
    filter: Object.fromEntries(Object.entries(fields).filter(([, value]) => value)),
    endedRunIds: ended.map(({ runId }) => runId),
  };
}

/** Repeats the search with an earlier time if the response shows that this process's clock is ahead of the server's. */
async function findByServerClock(
  findSince: (atMs: number) => Promise<FoundRuns>,
  sinceMs: number,
): Promise<FoundRuns["runs"]> {
  const askedAtMs = systemPorts.clock.wallMs();
  const found = await findSince(sinceMs);
  const leadMs = askedAtMs - (found.searchedAtMs ?? askedAtMs);
  return (leadMs > maxLeadMs ? await findSince(sinceMs - leadMs) : found).runs;
}

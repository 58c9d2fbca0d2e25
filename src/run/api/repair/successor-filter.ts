/** The part of a bulk cancellation's filter that also selects the runs which descend from the cancelled ones. */

import { checkNames, type OptionNames } from "../../../errors.ts";
import { checkBoolean, checkObject } from "../../request/field-validators.ts";
import type { JsonObject } from "../../request/json-types.ts";
import type { SearchRunsRequest } from "../thread-search-and-store-api.ts";

/** Except for the last two, the fields are those of `searchRuns`. */
export interface SuccessorFilter {
  readonly graph?: string | undefined;
  readonly tenant?: string | undefined;
  readonly user?: string | undefined;
  readonly metadata?: JsonObject | undefined;
  readonly metadataText?: Readonly<Record<string, string>> | undefined;
  readonly excludeChildren?: boolean | undefined;
  /** Only the runs of this limit or key. */
  readonly line?: string | undefined;
  /** Only the runs of the cancelled run's own workflow. Default: false. */
  readonly sameWorkflow?: boolean | undefined;
}

/** A cancellation by filter also cancels the matching descendants of its runs, and of those that have ended during its search. */
export interface Successors {
  readonly filter: SuccessorFilter;
  readonly endedRunIds: readonly string[];
}

const filterNames: OptionNames<SuccessorFilter> = {
  graph: true,
  tenant: true,
  user: true,
  metadata: true,
  metadataText: true,
  excludeChildren: true,
  line: true,
  sameWorkflow: true,
};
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

export function isUnfinishedStatus(status: string): boolean {
  return status === "queued" || status === "running" || status === "interrupted";
}

/** Throws `InvalidArgument` for an unknown filter, which would otherwise widen the cancellation. */
export function checkSuccessorFilter(filter: SuccessorFilter): void {
  checkObject("successors", filter);
  checkNames("successors.", filter, filterNames);
  checkBoolean("successors.sameWorkflow", filter.sameWorkflow ?? false);
}

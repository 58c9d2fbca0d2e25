/** The part of a bulk cancellation's filter that also selects the runs which descend from the cancelled ones. */

import { checkNames, type OptionNames } from "../../errors.ts";
import { checkObject } from "../request/field-validators.ts";
import type { JsonObject } from "../request/json-types.ts";
import type { RunStatus } from "../run-record.ts";

/** The fields are those of `searchRuns`. */
export interface SuccessorFilter {
  readonly graph?: string | undefined;
  readonly tenant?: string | undefined;
  readonly user?: string | undefined;
  readonly metadata?: JsonObject | undefined;
  readonly metadataText?: Readonly<Record<string, string>> | undefined;
  readonly excludeChildren?: boolean | undefined;
}

interface Search extends SuccessorFilter {
  readonly statuses?: readonly RunStatus[] | undefined;
  readonly sinceMs?: number | undefined;
  readonly readerRegion?: string | undefined;
}

const filterNames: OptionNames<SuccessorFilter> = {
  graph: true,
  tenant: true,
  user: true,
  metadata: true,
  metadataText: true,
  excludeChildren: true,
};
const unfinishedStatuses = ["queued", "running", "interrupted"] as const;

/** Returns undefined if the search selects runs by their state, thread or age, which a successor need not share. */
export function toSuccessorFilter(search: Search): SuccessorFilter | undefined {
  const { statuses = [], sinceMs: _since, readerRegion: _region, ...filters } = search;
  const given = Object.entries(filters).filter(
    ([, value]) => value !== undefined && value !== "" && !isEmptyList(value),
  );
  const hasAllStatuses = statuses.length === 0 || unfinishedStatuses.every((status) => statuses.includes(status));
  return hasAllStatuses && given.every(([name]) => name in filterNames) ? Object.fromEntries(given) : undefined;
}

/** Throws `InvalidArgument` for an unknown filter, which would otherwise widen the cancellation. */
export function checkSuccessorFilter(filter: SuccessorFilter): void {
  checkObject("successors", filter);
  checkNames("successors.", filter, filterNames);
}

function isEmptyList(value: unknown): boolean {
  return Array.isArray(value) && value.length === 0;
}

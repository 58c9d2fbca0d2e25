/** The part of a bulk cancellation's filter that also selects the runs which descend from the cancelled ones. */

import { checkNames, type OptionNames } from "../../../errors.ts";
import { checkBoolean, checkObject } from "../../request/field-validators.ts";
import type { JsonObject } from "../../request/json-types.ts";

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

export function isUnfinishedStatus(status: string): boolean {
  return status === "queued" || status === "running" || status === "interrupted";
}

/** Throws `InvalidArgument` for an unknown filter, which would otherwise widen the cancellation. */
export function checkSuccessorFilter(filter: SuccessorFilter): void {
  checkObject("successors", filter);
  checkNames("successors.", filter, filterNames);
  checkBoolean("successors.sameWorkflow", filter.sameWorkflow ?? false);
}

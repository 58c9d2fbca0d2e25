/** A run's children as the API reports them. */
import type { RunStatus } from "../run-record.ts";
import type { RunView } from "./run-response-types.ts";

/** How far a child has come. `failed` includes dead-lettered children. */
export type ChildOutcome = "unfinished" | "succeeded" | "failed" | "cancelled";

export const childOutcomes: readonly ChildOutcome[] = ["unfinished", "succeeded", "failed", "cancelled"];

/** Selects one page of a run's direct children. */
export interface ListChildrenRequest {
  /** The parent's ID. */
  readonly runId: string;
  /**
   * Lists the runs that it has started with `ctx.submit`, in place of its children. `statuses` and the counts then describe the
   * submissions: one has `succeeded` once its run is accepted, and has `failed` if it was refused. Default: false.
   */
  readonly submitted?: boolean | undefined;
  /** Lists the runs that an event has cancelled, in place of its children. `statuses` does not apply. Default: false. */
  readonly cancelled?: boolean | undefined;
  /** Default: all. */
  readonly statuses?: readonly ChildOutcome[] | undefined;
  /** The `next` cursor of the previous page. */
  readonly after?: string | undefined;
  /** From 1 to 200. Default: 50. */
  readonly limit?: number | undefined;
  /** Withholds data whose residency rule excludes this region. The server sets it from the caller's headers. */
  readonly readerRegion?: string | undefined;
}

/** One child or submitted run, and where it executes or last executed. */
export interface ChildView {
  /** A child's thread has the same ID. Empty for a submission that has not been accepted, or whose run is another tenant's. */
  readonly runId: string;
  readonly graph: string;
  /** `pending` until it is admitted. `accepted` for a submitted run that has been deleted, or is another tenant's. */
  readonly status: RunStatus | "pending" | "accepted";
  /** The tenant of a submitted run, which may differ from its caller's. */
  readonly tenant?: string | undefined;
  readonly detached: boolean;
  readonly childCount: number;
  /** Absent before its admission, after its expiry, and outside its regions. */
  readonly run?: RunView | undefined;
  /** Why it ended without a run, or why its run is withheld. */
  readonly problem?: string | undefined;
  /** Absent for tenants. */
  readonly workerName?: string | undefined;
  readonly region?: string | undefined;
}

/** The numbers of a run's direct children, whatever the page and filter. */
export interface ChildCounts {
  readonly total: number;
  readonly unfinished: number;
  readonly succeeded: number;
  readonly failed: number;
  readonly cancelled: number;
}

/** One page of a run's children, in the order of their start. */
export interface ChildrenPage {
  readonly counts: ChildCounts;
  readonly children: readonly ChildView[];
  /** Where the next page begins; absent after the last one. */
  readonly next?: string | undefined;
}

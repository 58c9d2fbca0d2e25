/** What the model knows of one submission. */
import type { RunStatus } from "../../../../src/run/run-record.ts";
import type { Job, Kind } from "./generate-jobs.ts";

export const limits = { limited: 2, throttled: 1, ordered: 1, child: 2, vendor: 2, tree: 1 } as const;
export const debounceMs = 1_000;

/** A time for which a run must have held its permits: from its first task to the last of its own or of a descendant. */
export interface Span {
  readonly run: ModelRun;
  readonly key: string;
  readonly isRetry: boolean;
  readonly firstMs: number;
  lastMs: number;
}

export interface ModelRun {
  readonly job: Job;
  readonly parent?: ModelRun;
  readonly isAttached?: boolean;
  /** The run of the parallel call before this one's. */
  readonly calledAfter?: ModelRun | undefined;
  readonly sentMs: number;
  readonly delayMs?: number | undefined;
  /** The stored result of each finished task, and the epoch in which the workflow first received it. */
  readonly results: Map<string, { readonly id: string; readonly epoch: number }>;
  /** A retry and a round with another key each begin a new one. */
  readonly spans: Span[];
  runId?: string;
  acceptedMs?: number;
  retry?: { acceptedMs?: number };
  cleanupMs?: number | undefined;
  isTurnedAway?: true;
  isCancelRequested?: true;
  isErased?: true;
  endStatus?: RunStatus | undefined;
  isGone?: true;
}

/** A cleanup handler waits for the run's children. Without one, its permits have to. */
export function hasCleanup(kind: Kind): boolean {
  return kind !== "ordered" && kind !== "tree" && kind !== "review";
}

export function attachedAncestors({ parent, isAttached }: ModelRun): ModelRun[] {
  return parent && isAttached ? [parent, ...attachedAncestors(parent)] : [];
}

export function isErased(run: ModelRun): boolean {
  return run.parent ? isErased(run.parent) : run.isErased === true;
}

export function sharesKey(a: ModelRun, b: ModelRun): boolean {
  return a !== b && a.job.kind === b.job.kind && a.job.key === b.job.key;
}

/** Submissions that overlap in time have no order, unless one function has made them. */
export function precedes(a: ModelRun, b: ModelRun): boolean {
  return b.calledAfter === a || (a.acceptedMs !== undefined && a.acceptedMs < b.sentMs);
}

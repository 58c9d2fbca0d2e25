/**
 * A workflow's `throttle` is a line with `limit` permits. A run takes one last, and keeps it until `perMs` after its start. No period
 * therefore has more than `limit` starts, even if the runs have waited for a worker.
 */

import { zoned, zoneOf } from "./ids.ts";
import { hashInPreview } from "./preview.ts";
import { endTimeOf, isEnding, noteOf, type Place, type RunRecord, type RunSpec } from "./run-record.ts";

/** A workflow's `throttle`, without its key function. */
export interface DeclaredThrottle {
  readonly limit: number;
  readonly perMs: number;
  readonly maxWaiting?: number | undefined;
}

export type ThrottlePlace = Place & { readonly perMs: number };

export function isThrottle(place: Pick<Place, "perMs">): place is ThrottlePlace {
  return place.perMs !== undefined;
}

/** `value` is the throttle's key, or "" if it has none. As with a concurrency key, tenants share it. */
export function buildThrottlePlace(
  { runId, graph, createdAtMs, originPreview }: RunSpec,
  { limit, perMs }: DeclaredThrottle,
  value: string,
): ThrottlePlace {
  const line = zoned(zoneOf(runId), hashInPreview(["throttle", graph.name, value], originPreview));
  return { line, name: graph.name, limit, perMs, position: Math.floor(createdAtMs) * 1_000 };
}

/** Returns when a throttled run has started, if it has. A worker with a private store notes no start, so the run's end stands for it. */
export function throttledStartMs(run: RunRecord): number | undefined {
  const { state } = run;
  const isUnnoted = isEnding(state.status) && state.status !== "cancelled" && state.base === undefined;
  return noteOf(state).startedAtMs ?? (isUnnoted ? endTimeOf(run) : undefined);
}

/** Returns when a holder's permit becomes free. That is infinite while the run has yet to start. */
export function throttleFreeMs(run: RunRecord, { perMs }: ThrottlePlace): number {
  const startMs = throttledStartMs(run);
  if (startMs !== undefined) return startMs + perMs;
  return isEnding(run.state.status) ? 0 : Number.POSITIVE_INFINITY;
}

/** The coordinator's backoff delays for failed store calls and rejected placements. */

import { type BackoffPolicy, exponentialDelayMs } from "../../../util/backoff.ts";
import type { TrackedRun } from "../tracking/tracked-run.ts";

export const storeBackoff: BackoffPolicy = { initialMs: 50, maxMs: 2_000 };
export const placementBackoff: BackoffPolicy = { initialMs: 20, maxMs: 2_000 };

/**
 * The delay before a rejected run is placed again. The first retry is immediate, since another worker may accept it.
 */
export function placementBackoffMs({ placementFailures: failures }: TrackedRun): number {
  return failures < 2 ? 0 : exponentialDelayMs(placementBackoff, failures);
}

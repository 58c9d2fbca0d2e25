import type { Place, RunRecord } from "../../../../run/run-record.ts";

/** Makes a line's holder also respect what the previous release used for that key or limit, which is `place.formerId`. */
export interface PermitBridge {
  /** Called at the gate once the record holds the line's permit. With false, it keeps that permit and waits. */
  take(record: RunRecord, place: Place): Promise<boolean>;
  /** Whether `take` would still refuse a waiting holder. If so, a reminder asks again. */
  isBlocked(record: RunRecord, place: Place): Promise<boolean>;
  /** Called before a holder loses the line's permit, possibly more than once. `place` is absent if the run has been deleted. */
  release(holder: string, line: string, place: Place | undefined): Promise<void>;
}

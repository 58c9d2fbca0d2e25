/** What encryption and compression are to the saver that applies them. */
import type { Saver } from "../checkpoint/saver.ts";
import type { RunOutcome, RunRecord, RunSpec, RunStatus } from "../run/record.ts";
import type { Place } from "./place.ts";

/** How content is written and read again. Each `read…` undoes its `write…`, or throws. */
export interface Transform {
  /** Becomes part of the store's identity: who writes otherwise does not see the same data. */
  readonly name: string;
  write(bytes: Uint8Array, place: Place): Promise<Uint8Array>;
  read(bytes: Uint8Array, place: Place): Promise<Uint8Array>;
  writeSpec(spec: RunSpec): Promise<RunSpec>;
  writeOutcome(runId: string, status: RunStatus, outcome: RunOutcome): Promise<RunOutcome>;
  /** Undoes both: a spec may say what its run's outcome must be like. */
  readRecord(record: RunRecord): Promise<RunRecord>;
  /** What `writeSpec` would have made of this spec's hash when `stored` was written; absent where it never differs. */
  hashLike?(spec: RunSpec, stored: string): Promise<string | undefined>;
}

/** The transforms around a store, the outermost first; none where the saver is a store's own. */
export function transformsOf(saver: Saver): readonly string[] {
  // Not by its class: another copy of this package has made one like it.
  return "transforms" in saver && Array.isArray(saver.transforms) ? saver.transforms : [];
}

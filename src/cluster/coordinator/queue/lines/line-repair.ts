/**
 * Finds the records that wait in a line although nothing will resume them (docs/internals/protocol.md, P33). A failover can lose a
 * record's entry and keep its move into the line, or lose its move out of the line and keep the deletion of its entry or reminder.
 * Only the record is left then, so the scan starts from the records. It runs after startup and after work on lines, and then stops.
 */

import type { Clock } from "../../../../ports.ts";
import { placesOf, startMsOf } from "../../../../run/run-places.ts";
import type { RunRecord } from "../../../../run/run-record.ts";
import { eachDocument, isUnreadable, readDocumentVersion } from "../../../../run/store/document-scans-and-updates.ts";
import { inLine } from "../../../../run/store/in-line.ts";
import { FailoverDetector } from "../../../../storage/checkpoint/read/failover-detector.ts";
import type { Saver } from "../../../../storage/checkpoint/saver.ts";
import { entryOf, headKey, remindersAt } from "../../../../storage/waits/lines/line-documents.ts";
import type { RunScope } from "../../recovery/run-scope.ts";

export interface LineRepairOptions {
  /** The store of one zone. */
  readonly store: Saver;
  readonly clock: Clock;
  readonly scope: RunScope;
  /** When this process started or last worked on a line, in monotonic time. */
  readonly lastWorkMs: () => number;
  /** Sends the record through the gate again, which stores whatever it lacks. */
  readonly resume: (runId: string) => Promise<unknown>;
}

const runsPerPage = 50;
/** A write that timed out, or whose process died, may still take effect. A scan covers only the work that is this much older. */
const lateWriteMs = 5_000;

export class LineRepair {
  readonly #options: LineRepairOptions;
  readonly #detector: FailoverDetector;
  #coveredUntilMs = Number.NEGATIVE_INFINITY;
  /** Where the scan in progress continues. */
  #after: string | undefined;

  constructor(options: LineRepairOptions) {
    this.#options = options;
    this.#detector = new FailoverDetector(options.store, options.clock);
  }

  /** Checks one page of waiting records, if a scan is in progress or due. */
  async scanPage(): Promise<void> {
    const { store, scope, resume } = this.#options;
    this.#after ??= (await this.#beginScan()) ? "" : undefined;
    if (this.#after === undefined) return;
    const listed = await store.listRuns({
      statuses: ["queued"],
      coordinator: inLine,
      after: this.#after,
      limit: runsPerPage + 1,
      omitInput: true,
      strict: false,
    });
    const page = listed.slice(0, runsPerPage);
    const repair = async (record: RunRecord) => {
      if (!scope.includes(record.spec) || (await willBeResumed(store, record))) return;
      await resume(record.spec.runId).catch((thrown: unknown) => {
        if (!isUnreadable(thrown)) throw thrown;
      });
    };
    await Promise.all(page.map(repair));
    this.#after = listed.length > runsPerPage ? page.at(-1)!.spec.runId : undefined;
  }

  /** The first scan is unconditional, because the failover may have been before this process started. */
  async #beginScan(): Promise<boolean> {
    const { clock, lastWorkMs } = this.#options;
    if (lastWorkMs() <= this.#coveredUntilMs) return false;
    const isFirst = this.#coveredUntilMs === Number.NEGATIVE_INFINITY;
    this.#coveredUntilMs = clock.monotonicMs() - lateWriteMs;
    return isFirst || (await this.#detector.mayHaveLostWrites());
  }
}

/** An entry counts only if its line has a head, because permits pass on from holders, and the sweep finds lines by their heads. */
async function willBeResumed(store: Saver, record: RunRecord): Promise<boolean> {
  const exists = async (key: string) => (await readDocumentVersion(store, key)) !== undefined;
  for (const place of placesOf(record))
    if (await exists(entryOf(record.spec, place, record.state).key)) return await exists(headKey(place.line));
  const startMs = startMsOf(record);
  if (startMs === 0) return false;
  for await (const _ of eachDocument(store, remindersAt(record.spec.runId, startMs), { omitValues: true })) return true;
  return false;
}

/** Implements `debounceMs` and `whenBusy: "interrupt"`, with which a new run cancels earlier runs of its key. */

import { addNote } from "../../../../run/lifecycle/state-transitions.ts";
import { placesOf } from "../../../../run/run-places.ts";
import type { RunRecord } from "../../../../run/run-record.ts";
import { listKeyRuns } from "../../../../storage/waits/lines/list-key-runs.ts";
import type { Lines } from "./lines.ts";

/** The new runs of one key that share a pass over its runs. */
interface Batch {
  readonly records: RunRecord[];
  readonly done: Promise<Replaced>;
}

/** The runs that a pass has cancelled before they started, each with the end of its burst. */
type Replaced = ReadonlyMap<string, number>;

const runsAtOnce = 16;

export class RunReplacer {
  readonly #lines: Lines;
  /** The latest batch of each line. It takes records until its pass begins, and then has none. */
  readonly #batches: Map<string, Batch> = new Map();

  constructor(lines: Lines) {
    this.#lines = lines;
  }

  /**
   * Call this once the record's entry is stored, so that of two concurrent runs at least one sees the other. Returns the record, with the
   * start time of the burst that it continues, or undefined if a later run has replaced it.
   */
  async replaceEarlierRuns(record: RunRecord): Promise<RunRecord | undefined> {
    const { saver, ports } = this.#lines;
    const [own, ...later] = placesOf(record);
    const replaced = await this.#joinBatch(own!.line, record);
    if (replaced.has(record.spec.runId)) return undefined;
    if (own!.latestMs === undefined) return record;
    const latestMs = [...replaced.values()].reduce((a, b) => Math.min(a, b), own!.latestMs);
    if (latestMs === own!.latestMs) return record;
    const startMs = Math.min(own!.startMs!, latestMs);
    // The position in the later lines moves forward too, or a long burst would keep sending its run to their end.
    const behind = later.map((place) => ({
      ...place,
      position: Math.min(place.position, Math.floor(startMs) * 1_000),
    }));
    const places = [{ ...own!, startMs, latestMs }, ...behind];
    return await saver.updateRun(record.spec.runId, addNote(record, { places }, ports.clock.wallMs()));
  }

  /** A pass reads every run of the key, so one pass for each new run would make a burst quadratic. */
  #joinBatch(line: string, record: RunRecord): Promise<Replaced> {
    const latest = this.#batches.get(line);
    if (latest && latest.records.length > 0) {
      latest.records.push(record);
      return latest.done;
    }
    const records = [record];
    const done: Promise<Replaced> = Promise.allSettled([latest?.done])
      .then(() => this.#replace(line, records.splice(0)))
      .finally(() => this.#batches.get(line)?.done === done && this.#batches.delete(line));
    this.#batches.set(line, { records, done });
    return done;
  }

  async #replace(line: string, batch: readonly RunRecord[]): Promise<Replaced> {
    const runs = (await listKeyRuns(this.#lines.saver, line)).filter((run) => placesOf(run).length > 0);
    const newestFirst = batch.toSorted((a, b) => (precedes(a, b) ? 1 : -1));
    const newest = newestFirst[0]!;
    const interrupting = newestFirst.find((run) => placesOf(run)[0]!.replaces === "all");
    // A later run replaces this batch. It is left to replace the waiting runs before it too, because it inherits their burst's end.
    const superseding = runs.findLast((run) => precedes(newest, run) && placesOf(run)[0]!.replaces);
    const batchIds = new Set(batch.map(({ spec }) => spec.runId));
    const replaced = new Map<string, number>();
    const replace = async (run: RunRecord) => {
      const isInterrupted = interrupting !== undefined && precedes(run, interrupting);
      if (!isInterrupted && !(superseding ? batchIds.has(run.spec.runId) : precedes(run, newest))) return;
      const { runId: replacedBy } = (isInterrupted ? interrupting : (superseding ?? newest)).spec;
      if (await this.#lines.replace(run, isInterrupted ? "all" : "waiting", replacedBy))
        replaced.set(run.spec.runId, placesOf(run)[0]!.latestMs ?? Number.POSITIVE_INFINITY);
    };
    // Runs are cancelled newest first and the holder last, so that cancelling one does not pass the permit to the next.
    const holder = runs.shift();
    while (runs.length > 0) await Promise.all(runs.splice(-runsAtOnce).map(replace));
    if (holder) await replace(holder);
    return replaced;
  }
}

function precedes(a: RunRecord, b: RunRecord): boolean {
  const distance = placesOf(b)[0]!.position - placesOf(a)[0]!.position;
  return distance > 0 || (distance === 0 && a.spec.runId < b.spec.runId);
}

/** Keeps the latest `ctx.progress` of a stored run until a write takes it along, and recognizes the reports of a replay. */

import { isAfter, type ProgressReport } from "../../run/events/progress-event.ts";
import { encodeJson, stringifyTagged } from "../../storage/checkpoint/codec/state-codec.ts";
import {
  buildProgressReferenceWrite,
  buildProgressValueWrite,
  buildProgressWrite,
  loadProgress,
  type ProgressMark,
} from "../../storage/checkpoint/format/stored-progress.ts";
import type { Commit, StoredCheckpoint } from "../../storage/checkpoint/saver.ts";
import type { Journal } from "./checkpoint-journal.ts";

/** A value of `ctx.progress` as tagged JSON, and that text encoded. Its event and its writes all embed these bytes. */
export interface ProgressValue {
  readonly json: string;
  readonly bytes: Uint8Array;
}

/** The attempt of a node, task or tool. */
export interface ProgressReporter {
  readonly taskId: string;
  /** How many tasks, subgraphs, questions and waits its function has called so far. */
  readonly callCount: number;
  readonly hasReturned: boolean | undefined;
  readonly parent: ProgressReporter | undefined;
}

interface LastReport {
  readonly mark: ProgressMark;
  /** Absent if an earlier run or attempt of the run made the report. */
  readonly reporter?: ProgressReporter;
}

/** A replay repeats the reports of any further functions that are unfinished at once. */
const maxStoredMarks = 100;
/** A larger value is stored once, and later checkpoints refer to it. */
const maxInlineChars = 4_096;

export class ProgressRecorder {
  readonly #runId: string;
  readonly #epoch: number;
  /** The position of the latest report. */
  #position: ProgressReport["position"] | undefined;
  /** The latest value, and the checkpoint on which it has been stored by itself. */
  #value: (ProgressValue & { storedAt?: string | undefined }) | undefined;
  #count = 0;
  #isUnstored = false;
  #isStoring = false;
  // These two are created on first use, because most runs report nothing.
  #lastReports: Map<string, LastReport> | undefined;
  /** Includes the reports that were skipped. */
  #reached: WeakMap<ProgressReporter, ProgressMark> | undefined;

  constructor(runId: string, epoch: number) {
    this.#runId = runId;
    this.#epoch = epoch;
  }

  /** Continues from the pending writes of the root checkpoint. */
  async restore(root: StoredCheckpoint, journal: Journal): Promise<void> {
    const stored = await loadProgress(root, this.#runId, (checkpointId) => journal.load("", checkpointId));
    if (!stored) return;
    const json = stringifyTagged(stored.value, "progress");
    this.#value = { json, bytes: encodeJson(json, "progress"), storedAt: stored.valueAt };
    this.#position = stored.position;
    this.#lastReports = new Map(stored.marks.map(([taskId, mark]) => [taskId, { mark }]));
  }

  /** Returns the report's position, or undefined if an earlier execution of the function has already made this report. */
  record(reporter: ProgressReporter, value: ProgressValue): ProgressReport["position"] | undefined {
    const { taskId, callCount } = reporter;
    this.#reached ??= new WeakMap();
    this.#lastReports ??= new Map();
    const [calls, reports] = this.#reached.get(reporter) ?? [0, 0];
    const mark: ProgressMark = [callCount, calls === callCount ? reports + 1 : 1];
    this.#reached.set(reporter, mark);
    const last = this.#lastReports.get(taskId);
    if (last && isReplayed(last) && !isAfter(mark, last.mark)) return undefined;
    this.#lastReports.set(taskId, { mark, reporter });
    this.#position = [this.#epoch, ++this.#count];
    if (value.json !== this.#value?.json) [this.#value, this.#isUnstored] = [{ ...value }, true];
    return this.#position;
  }

  /** Whether `attachTo` could add anything. */
  get hasReport(): boolean {
    return this.#position !== undefined;
  }

  /**
   * Sends a request, with the latest report if the root checkpoint lacks it.
   *
   * @param role `checkpoint` if the request creates that checkpoint, and `finish` if it ends the run there.
   */
  async attachTo<Request extends Pick<Commit, "writes" | "finish">>(
    request: Request,
    rootId: string,
    role: "checkpoint" | "finish" | undefined,
    send: (request: Request) => Promise<void>,
  ): Promise<void> {
    // Concurrent requests may be stored in any order, so an older report could replace a newer one.
    if (!role && (!this.#isUnstored || this.#isStoring)) return await send(request);
    const marks = this.#listMarks(role === "checkpoint");
    const [value, runId] = [this.#value!, this.#runId];
    const report = { position: this.#position!, chainId: runId, marks };
    const isLarge = value.json.length > maxInlineChars;
    // A run that pauses or ends stores the value again on its last checkpoint, because the earlier ones may then be pruned.
    const isValueStored = value.storedAt !== undefined && (value.storedAt === rootId || !request.finish);
    const valueAt = isValueStored ? value.storedAt! : rootId;
    const writes = [
      isLarge ? buildProgressReferenceWrite(rootId, report, valueAt) : buildProgressWrite(rootId, report, value.bytes),
    ];
    if (isLarge && !isValueStored) writes.push(buildProgressValueWrite(rootId, runId, value.bytes));
    this.#isUnstored = false;
    this.#isStoring = true;
    try {
      await send({ ...request, writes: [...(request.writes ?? []), ...writes] });
      if (isLarge && !isValueStored) value.storedAt = rootId;
    } finally {
      this.#isStoring = false;
    }
  }

  /** Also forgets the functions that will not run again. */
  #listMarks(isNewStep: boolean): [string, ProgressMark][] {
    const marks: [string, ProgressMark][] = [];
    for (const [taskId, last] of this.#lastReports ?? []) {
      if (last.reporter ? hasFinished(last.reporter) : isNewStep) this.#lastReports!.delete(taskId);
      else if (isReplayed(last) && marks.length < maxStoredMarks) marks.push([taskId, last.mark]);
    }
    return marks;
  }
}

/** A function without durable calls has nothing to replay. If it runs again, it really does its work again. */
function isReplayed({ reporter }: LastReport): boolean {
  return !reporter || reporter.callCount > 0;
}

function hasFinished({ hasReturned, parent }: ProgressReporter): boolean {
  return hasReturned === true || (parent !== undefined && hasFinished(parent));
}

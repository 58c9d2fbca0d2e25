/**
 * Moves queued runs from a coordinator that reaches no worker for them to one that does (P30).
 *
 * Each coordinator publishes what its stranded runs need, and the others adopt those that they can place. The runs keep
 * their owner until then, so a cluster that has no suitable worker at all changes no record.
 */

import type { RunRecord } from "../../../run/run-record.ts";
import type { DocumentStore } from "../../../run/store/document-store-interface.ts";
import { type RunNeeds, readQueueDepths } from "../../../run/store/queue-depth-reports.ts";
import type { Placeable } from "../../placement/placement-input-types.ts";
import { toNeeds, toPlaceable } from "../../placement/run-needs.ts";
import { placementClass } from "../../placement/worker-filters.ts";

export interface StrandedRunsOptions {
  readonly documents: Pick<DocumentStore, "listDocuments">;
  readonly coordinatorId: string;
  /** One queued run of each placement class. */
  readonly queued: () => readonly Placeable[];
  readonly placeable: (record: RunRecord) => Placeable;
  /** Whether a worker that this coordinator reaches could execute the run once it has a free slot. */
  readonly hasWorkerFor: (run: Placeable) => boolean;
  /** Called when `own` has changed and must be published. */
  readonly onChange: () => void;
}

/** Keeps the report within a document's size. Further classes are published as these are adopted. */
const maxPublishedClasses = 32;

export class StrandedRuns {
  readonly #options: StrandedRunsOptions;
  #lackedWorker: ReadonlySet<string> = new Set();
  #own: ReadonlyMap<string, RunNeeds> = new Map();
  /** The placement classes that this coordinator can take over, by their coordinator. */
  #adoptable: ReadonlyMap<string, ReadonlySet<string>> = new Map();

  constructor(options: StrandedRunsOptions) {
    this.#options = options;
  }

  /** What this coordinator's stranded runs need. */
  get own(): readonly RunNeeds[] {
    return [...this.#own.values()];
  }

  get hasAdoptable(): boolean {
    return this.#adoptable.size > 0;
  }

  /** Call this once per sweep. A run is stranded if it had no worker twice in a row, which outlasts a reconnection. */
  checkOwn(): void {
    const { queued, hasWorkerFor, onChange } = this.#options;
    const lacking = queued()
      .filter((run) => run.pinned === undefined && !hasWorkerFor(run))
      .map((run) => [placementClass(run), toNeeds(run)] as const);
    const before = this.#own;
    this.#own = new Map(lacking.filter(([key]) => this.#lackedWorker.has(key)).slice(0, maxPublishedClasses));
    this.#lackedWorker = new Set(lacking.map(([key]) => key));
    if (before.size !== this.#own.size || [...before.keys()].some((key) => !this.#own.has(key))) onChange();
  }

  /** Reads the other coordinators' reports, which is necessary only if they have queued runs. */
  async checkOthers(haveQueuedRuns: boolean): Promise<void> {
    const { documents, coordinatorId: self, hasWorkerFor } = this.#options;
    // An unreadable report must not stop the recovery of dead coordinators' runs.
    const reports = haveQueuedRuns ? await readQueueDepths(documents).catch(() => []) : [];
    this.#adoptable = new Map(
      reports.flatMap(({ coordinatorId, stranded }) => {
        const classes = coordinatorId === self ? [] : stranded.map(toPlaceable).filter(hasWorkerFor);
        return classes.length > 0 ? [[coordinatorId, new Set(classes.map(placementClass))] as const] : [];
      }),
    );
  }

  canAdoptFrom(coordinatorId: string): boolean {
    return this.#adoptable.has(coordinatorId);
  }

  canAdopt(record: RunRecord): boolean {
    const { status, coordinator } = record.state;
    const classes = status === "queued" && coordinator !== null ? this.#adoptable.get(coordinator) : undefined;
    if (!classes) return false;
    const run = this.#options.placeable(record);
    return classes.has(placementClass(run)) && this.#options.hasWorkerFor(run);
  }
}

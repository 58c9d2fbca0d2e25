/** Decides which of a graph's steps get a release marker and masked slots. `release-marker.ts` explains both. */
import { type CheckpointSource, decodeBody } from "../../storage/checkpoint/format/checkpoint-body.ts";
import { buildReleaseMarker, isReleaseMarker } from "../../storage/checkpoint/format/release-marker.ts";
import type { StoredCheckpoint, TaskWrites } from "../../storage/checkpoint/saver.ts";
import type { Plan } from "../graph/execution-plan.ts";
import type { Snapshot } from "../state/in-memory-snapshot.ts";

export class ReleaseOverlap {
  /** Whether the current step has masked slots. Its checkpoint decides, so that a deploy cannot change them. */
  isMasked = false;
  readonly #isExposed: boolean;
  /** Release 0.6 has named replay only with the option, and then fails a run whose step has masked slots. */
  readonly #masksNewSteps: boolean;
  #masksDerivedStep: boolean;
  #hasMarker = false;

  /** `isExposed` says whether release 0.6 would inspect these steps: it is true for the root graph in a shared store. */
  constructor(plan: Plan, isExposed: boolean) {
    this.#isExposed = isExposed;
    this.#masksNewSteps = isExposed && plan.replay !== "named";
    this.#masksDerivedStep = this.#masksNewSteps;
  }

  /** Call this with the checkpoint that the run continues, updates, forks or copies. */
  noteOrigin({ checkpoint, writes }: StoredCheckpoint): void {
    const body = decodeBody(checkpoint);
    this.isMasked = body.replay === "masked";
    this.#hasMarker = writes.some(isReleaseMarker);
    // An update, a fork and a copy take over records and answers, whose IDs contain slots.
    if (body.replay && hasTasks(body)) this.#masksDerivedStep = this.isMasked;
  }

  /** Returns what a new checkpoint must store. */
  beginStep(snapshot: Snapshot, source: CheckpointSource): { isMasked: boolean; marker: TaskWrites | undefined } {
    const isDerived = source === "update" || source === "fork";
    // A finished checkpoint says `named`, so that 0.6 refuses new input instead of overlooking a subgraph's state.
    this.isMasked = hasTasks(snapshot) && (isDerived ? this.#masksDerivedStep : this.#masksNewSteps);
    // An answer passes through the checkpoint of a state update only while that has no pending writes.
    this.#hasMarker = this.#isExposed && hasTasks(snapshot) && source !== "update";
    return { isMasked: this.isMasked, marker: this.#hasMarker ? buildReleaseMarker(snapshot.checkpointId) : undefined };
  }

  /** Returns the marker that must be stored before the step's first task starts, unless its checkpoint has one. */
  takeMissingMarker({ checkpointId }: Snapshot): TaskWrites | undefined {
    if (!this.#isExposed || this.#hasMarker) return undefined;
    this.#hasMarker = true;
    return buildReleaseMarker(checkpointId);
  }
}

function hasTasks({ next, sends }: Pick<Snapshot, "next" | "sends">): boolean {
  return next.length + sends.length > 0;
}

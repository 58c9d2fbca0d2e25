/** What takes a run to its end: this process by itself, or a coordinator with its workers. The same face for both. */
import type { RunControl } from "./control.ts";
import type { EventKind, RunEvent } from "./events.ts";
import type { GraphRef, RunContext, RunEnd } from "./link.ts";
import type { Priority, ResidencyRule, RunKind } from "./record.ts";

/**
 * When the thread has a run that is not over: an error; wait for its turn; cancel it and go on from where it was stopped;
 * cancel it and go on from where the thread stood before it.
 */
export type WhenBusy = "reject" | "enqueue" | "interrupt" | "rollback";

export const whenBusyNames: readonly WhenBusy[] = ["reject", "enqueue", "interrupt", "rollback"];

export interface RunRequest {
  /** Chosen by the caller to make a repeated call the same run; minted where it is absent. */
  readonly runId?: string;
  readonly threadId: string;
  readonly graph: GraphRef;
  readonly kind: RunKind;
  /** Encoded by the state codec. */
  readonly input: Uint8Array;
  /** The input with its values of untracked channels, where it has any: for a runner that executes it in this process. */
  readonly whole?: unknown;
  readonly fromCheckpointId?: string;
  readonly context?: Partial<RunContext>;
  /** The graph's own number where it is absent. */
  readonly maxSteps?: number;
  readonly maxAttempts?: number;
  /** `enqueue` where it is absent. */
  readonly whenBusy?: WhenBusy;
  /** Milliseconds within which the run must have ended. */
  readonly deadlineMs?: number;
  /** Whom the run is counted for in the queue, with its limits and turns; the context's `caller` where it is absent. */
  readonly key?: string;
  readonly priority?: Priority;
  /** `RunSettings`, encoded by the state codec. */
  readonly settings?: Uint8Array;
  /** Kinds of events to deliver. */
  readonly events: readonly EventKind[];
}

/** As it is handed to whoever accepts it. */
export interface BoundRequest extends RunRequest {
  /**
   * Residency rules that hold whatever the run's context says, such as its caller's own and its graph's. What the context
   * says must not be wider than they or the thread's rule are; they themselves may be.
   */
  readonly within?: readonly ResidencyRule[];
}

export interface RunHandle {
  readonly runId: string;
  /** In order; bounded: a reader who does not keep up slows the run's events down. Ends with the run. */
  readonly events: AsyncIterable<RunEvent>;
  /** Resolves with a terminal end; rejects where the run cannot be followed any more. */
  readonly end: Promise<RunEnd>;
}

export interface Runner {
  /**
   * Resolves once the run is accepted: its record is durable. `signal` cancels the run; `control` stops it at a boundary,
   * in this process alone.
   */
  start(request: BoundRequest, signal?: AbortSignal, control?: RunControl): Promise<RunHandle>;
}

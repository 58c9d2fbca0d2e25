/** A commit that the journal has been handed, with all that its graph takes over once it is durable. */
import type { Source } from "../checkpoint/body.ts";
import type { Interrupt } from "../graph/context.ts";
import type { Snapshot } from "./snapshot.ts";
import type { TaskOutcome } from "./step.ts";
import type { ToldCommit } from "./told.ts";

/** How a graph came to rest. `interrupted` without interrupts: at a breakpoint. */
export interface Rest {
  readonly status: "succeeded" | "interrupted";
  readonly interrupts: readonly Interrupt[];
}

/** A class, and a copy: these stay among V8's young objects, where literals that wait for the store may not (decision 0023). */
export class Issued implements ToldCommit {
  readonly source: Source;
  readonly parentId: string | null;
  readonly snapshot: Snapshot;
  readonly outcomes: readonly TaskOutcome[];
  /** Supersteps of the run, with this one. */
  readonly taken: number;
  /** Undefined where the graph goes on. */
  readonly rest: Rest | undefined;
  /** The commit's number, without a promise where the store has answered. */
  readonly seq: number | Promise<number>;

  constructor(told: ToldCommit, taken: number, rest: Rest | undefined, seq: number | Promise<number>) {
    this.source = told.source;
    this.parentId = told.parentId;
    this.snapshot = seq instanceof Promise ? { ...told.snapshot } : told.snapshot;
    this.outcomes = told.outcomes;
    this.taken = taken;
    this.rest = rest;
    this.seq = seq;
  }
}

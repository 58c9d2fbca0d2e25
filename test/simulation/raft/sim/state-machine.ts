/**
 * The replicated state: the owner of each run's attempt. The first assignment of an attempt wins, epochs are unique,
 * and duplicate requests are applied once.
 */
export interface Request {
  /** Retries reuse the ID. */
  readonly id: number;
  readonly run: number;
  /** `next` increments the attempt. It is not idempotent, so it exposes requests that are applied twice. */
  readonly op: "admit" | "assign" | "next" | "finish";
  readonly attempt: number;
  readonly worker: number;
}

/** Attempt 0 means that the run is unassigned. */
export interface Assignment {
  readonly attempt: number;
  readonly worker: number;
  readonly epoch: number;
}

/** Undefined if the run does not exist. */
export type Result = Assignment | undefined;

const unassigned: Assignment = { attempt: 0, worker: 0, epoch: 0 };

export class StateMachine {
  readonly runs: Map<number, Assignment> = new Map();
  readonly results: Map<number, Result> = new Map();
  #epoch = 0;

  copy(): StateMachine {
    const copy = new StateMachine();
    for (const [run, assignment] of this.runs) copy.runs.set(run, assignment);
    for (const [id, result] of this.results) copy.results.set(id, result);
    copy.#epoch = this.#epoch;
    return copy;
  }

  apply(request: Request): Result {
    if (this.results.has(request.id)) return this.results.get(request.id);
    const result = this.#execute(request);
    this.results.set(request.id, result);
    return result;
  }

  #execute({ run, op, attempt, worker }: Request): Result {
    const assignment = this.runs.get(run);
    if (op === "admit") {
      if (!assignment) this.runs.set(run, unassigned);
      return assignment ?? unassigned;
    }
    if (!assignment) return undefined;
    if (op === "finish") {
      this.runs.delete(run);
      return assignment;
    }
    if (op === "assign" && attempt <= assignment.attempt) return assignment;
    const next = { attempt: op === "next" ? assignment.attempt + 1 : attempt, worker, epoch: ++this.#epoch };
    this.runs.set(run, next);
    return next;
  }

  /** Serializes the state for comparison. */
  serialize(): string {
    return JSON.stringify([[...this.runs], [...this.results], this.#epoch]);
  }
}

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
export interface Owned {
  readonly attempt: number;
  readonly worker: number;
  readonly epoch: number;
}

/** Undefined if the run does not exist. */
export type Answer = Owned | undefined;

const nobody: Owned = { attempt: 0, worker: 0, epoch: 0 };

export class Machine {
  readonly runs: Map<number, Owned> = new Map();
  readonly answers: Map<number, Answer> = new Map();
  #epoch = 0;

  copy(): Machine {
    const copy = new Machine();
    for (const [run, owned] of this.runs) copy.runs.set(run, owned);
    for (const [id, answer] of this.answers) copy.answers.set(id, answer);
    copy.#epoch = this.#epoch;
    return copy;
  }

  apply(request: Request): Answer {
    if (this.answers.has(request.id)) return this.answers.get(request.id);
    const answer = this.#do(request);
    this.answers.set(request.id, answer);
    return answer;
  }

  #do({ run, op, attempt, worker }: Request): Answer {
    const owned = this.runs.get(run);
    if (op === "admit") {
      if (!owned) this.runs.set(run, nobody);
      return owned ?? nobody;
    }
    if (!owned) return undefined;
    if (op === "finish") {
      this.runs.delete(run);
      return owned;
    }
    if (op === "assign" && attempt <= owned.attempt) return owned;
    const next = { attempt: op === "next" ? owned.attempt + 1 : attempt, worker, epoch: ++this.#epoch };
    this.runs.set(run, next);
    return next;
  }

  /** Serializes the state for comparison. */
  print(): string {
    return JSON.stringify([[...this.runs], [...this.answers], this.#epoch]);
  }
}

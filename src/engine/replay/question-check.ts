/**
 * Checks that a question which is identified by its position gets its own answer. After plain I/O, another branch's question
 * looks the same as one with a new timestamp, so a changed question is only a warning until the answered one turns up.
 */
import type { QuestionSignature } from "../../storage/checkpoint/decode-stored-interrupts.ts";
import { plainIoTurn } from "../durable-calls/call-timing.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import type { Call, ReplayProblems } from "./replay-problems.ts";

export class QuestionCheck {
  readonly #attempt: TaskAttempt;
  readonly #problems: ReplayProblems;
  /** The questions whose answers went to a changed question. */
  readonly #displaced: Set<string | undefined> = new Set();

  constructor(attempt: TaskAttempt, problems: ReplayProblems) {
    this.#attempt = attempt;
    this.#problems = problems;
  }

  /** Call this before the interrupt with this ID returns or throws. */
  check(call: Call, id: string, asked: QuestionSignature): void {
    const { resumeValues, questions, journal } = this.#attempt.options.scope;
    const answered = resumeValues.has(id) ? questions?.get(id)?.signature : undefined;
    // In a restarted subgraph, another member of a `Promise.all` may finish last.
    const isRestarted = this.#attempt.firstTaskId !== this.#attempt.taskId;
    if (answered?.turn !== undefined && answered.turn !== asked.turn && !isRestarted && this.#problems.isStrict)
      this.#problems.fail("replay-order-changed", call);
    if (answered?.hash === asked.hash) return;
    if (this.#displaced.has(asked.hash)) this.#problems.fail("replay-answer-swapped", call);
    if (isRestarted && answered?.hash) this.#displaced.add(answered.hash);
    if (answered?.hash === undefined) return;
    // A subgraph with `checkpointer: false` runs its tasks again, so they count as plain I/O.
    if (!this.#attempt.timing.hasPlainIo && answered.turn !== plainIoTurn && (journal.persists || !asked.turn)) return;
    this.#displaced.add(answered.hash);
    this.#problems.failOrWarn("replay-question-changed", call);
  }
}

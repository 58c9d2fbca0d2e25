/**
 * Reports a task that a `catch` block ran because a question threw its interrupt. Until the answer, such a block looks like a
 * `finally` block. The difference is that no later execution makes its call.
 */
import { hash } from "../../util/string-hash.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import type { Call, CallName, ReplayProblems } from "./replay-problems.ts";
import { StoredList } from "./stored-list.ts";

interface PossibleHandler extends CallName {
  /** A hash of the name and `id`. */
  readonly key: string;
}

export class PauseHandlers {
  readonly #attempt: TaskAttempt;
  readonly #stored: StoredList<PossibleHandler>;
  readonly #unrepeated: Map<string, PossibleHandler>;
  readonly #awaited: Map<string, PossibleHandler> = new Map();

  constructor(attempt: TaskAttempt) {
    this.#attempt = attempt;
    this.#stored = StoredList.open(attempt, "pause-handlers");
    this.#unrepeated = new Map(this.#stored.items.map((handler) => [handler.key, handler]));
  }

  onCall(call: Call): void {
    if (this.#unrepeated.size > 0) this.#unrepeated.delete(keyOf(call));
  }

  /** Notes the result of a call that followed an unanswered question. */
  onLateResult(call: Call): void {
    const key = keyOf(call);
    if (call.kind !== "wait") this.#awaited.set(key, { kind: call.kind, name: call.name, key });
  }

  /** Call this when the function passes an interrupt on. */
  onInterrupted(): void {
    for (const { key } of this.#stored.items) this.#awaited.delete(key);
    if (this.#awaited.size > 0)
      this.#attempt.failures.waitBeforeNextCall(this.#stored.append([...this.#awaited.values()]));
  }

  onReturned(problems: ReplayProblems): void {
    for (const handler of this.#unrepeated.values()) problems.warn("replay-pause-handled", handler);
  }
}

function keyOf({ kind, name, id }: Call): string {
  return hash(`${kind}/${name}/${id}`);
}

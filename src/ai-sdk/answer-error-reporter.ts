import { throwIfFailed } from "../api/invoke-result.ts";
import { AgentmaticError } from "../errors.ts";
import type { RunEnd } from "../run/worker-protocol-types.ts";

/** Passes the errors of answers to the application's `onError`, and chooses the text that users see. */
export class AnswerErrorReporter {
  readonly #onError: ((error: unknown) => unknown) | undefined;
  /** A failure is reported once, however many clients read it. */
  readonly #texts: WeakMap<RunEnd, string> = new WeakMap();

  constructor(onError: ((error: unknown) => unknown) | undefined) {
    this.#onError = onError;
  }

  /** Returns undefined unless the run has failed. */
  reportFailure(end: RunEnd): string | undefined {
    try {
      if (end.status !== "cancelled" && !this.#texts.has(end)) throwIfFailed(end);
    } catch (thrown) {
      this.#texts.set(end, this.#report(thrown, "The answer failed", end.runId));
    }
    return this.#texts.get(end);
  }

  reportStreamError(thrown: unknown, runId: string | undefined): string {
    return this.#report(thrown, "The connection to the answer was lost; reload the chat", runId);
  }

  #report(thrown: unknown, summary: string, runId: string | undefined): string {
    const text = this.#onError?.(thrown);
    return typeof text === "string" ? text : `${summary} (${AgentmaticError.from(thrown).code}, run ${runId}).`;
  }
}

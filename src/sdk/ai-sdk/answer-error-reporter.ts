import { AgentmaticError } from "../../errors.ts";
import type { RunEnd } from "../../run/worker-protocol-types.ts";
import { throwIfFailed } from "../state-graph/invoke-result.ts";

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
      this.#texts.set(end, this.#report(thrown, summarizeFailure(thrown), end.runId));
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

/** An error's message may reveal internals. The exception is a schema's reason for rejecting what the user has sent. */
function summarizeFailure(thrown: unknown): string {
  const { code, details, message } = AgentmaticError.from(thrown);
  const prefix = `${details.field}: `;
  const isRejectedReply = code === "InvalidArgument" && prefix.startsWith("resume.") && message.startsWith(prefix);
  return isRejectedReply ? `Your reply was rejected: ${message.slice(prefix.length)}` : "The answer failed";
}

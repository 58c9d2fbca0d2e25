import { AgentmaticError, invalid } from "../../errors.ts";
import { readRejectionReason } from "../../run/classify-run-end.ts";
import type { RunEnd } from "../../run/worker-protocol-types.ts";
import type { OpenInterrupt } from "../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { readProperty } from "../../util/read-property.ts";
import { throwIfFailed } from "../state-graph/results/invoke-result.ts";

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

  /** A child run that rejects a reply fails no run of the chat. It asks again, and the parent's wait for it has the reason. */
  reportChildRejection(
    questions: readonly OpenInterrupt[],
    waits: readonly OpenInterrupt[],
    runId: string,
  ): string | undefined {
    for (const { value } of waits.filter(({ wait }) => wait?.kind === "child"))
      for (const { id } of questions) {
        const reason = readProperty(readProperty(value, "rejectedAnswers"), id);
        if (typeof reason !== "string") continue;
        const error = invalid(`resume.${id}`, reason);
        return this.#report(error, summarizeFailure(error), runId);
      }
    return undefined;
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
  const reason = readRejectionReason({ message, details });
  const isRejectedReply =
    code === "InvalidArgument" && String(details.field).startsWith("resume.") && reason !== message;
  return isRejectedReply ? `Your reply was rejected: ${reason}` : "The answer failed";
}

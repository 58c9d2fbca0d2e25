/** Reads runs, and adds to their views what their records do not say. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../errors.ts";
import type { RunResult, RunView, RunWait, WaitOptions } from "../../run/api/runs-api.ts";
import { redactRun } from "../../run/residency/cross-zone/redacted-runs-api.ts";
import { awaitsItsTurn, isEnding, isTerminal, noteOf, type RunNote, type RunRecord } from "../../run/run-record.ts";
import type { RunSummary } from "../../run/run-summary.ts";
import type { RunEnd } from "../../run/worker-protocol-types.ts";
import { loadRunResult } from "../../storage/checkpoint/read/load-run-result.ts";
import type { FeedRegistry } from "../../storage/feed/feed-registry.ts";
import { describePause } from "../../storage/waits/describe-pause.ts";
import { readUnhandledSignals } from "../../storage/waits/messages/unhandled-signals.ts";
import { readAnswer } from "../../storage/waits/resumes/approver-documents.ts";
import { readLatestAnswer } from "../../storage/waits/resumes/read-latest-answer.ts";
import { findReplacement } from "../../storage/waits/thread-runs/find-replacement.ts";
import { isFailureReplaced } from "../../storage/waits/thread-runs/is-failure-replaced.ts";
import { findRun } from "./find-run.ts";
import { runResult, runView, withOutcome } from "./response-views.ts";

type Coordinator = Pick<CoordinatorCore, "saver" | "enforcer" | "explainWait">;
type Feeds = Pick<FeedRegistry, "discardResult">;

export class RunReader {
  readonly #coordinator: Coordinator;
  readonly #feeds: Feeds;

  constructor(coordinator: Coordinator, feeds: Feeds) {
    this.#coordinator = coordinator;
    this.#feeds = feeds;
  }

  /** Also accepts the ID of a resume. Throws `NotFound`. */
  async record(runId: string): Promise<RunRecord> {
    const record = await findRun(this.#coordinator.saver, runId);
    if (record) return record;
    throw new AgentmaticError(
      "NotFound",
      `Run ${runId} was not found. Check the ID; its thread may have been deleted.`,
    );
  }

  /** Pass the answer that has just woken the run, if any, which saves reading its message. */
  async viewRun(record: RunRecord, wokenBy?: RunNote["answer"]): Promise<RunView> {
    const { saver, enforcer } = this.#coordinator;
    const mayRead = await enforcer.mayReadRun(record.spec);
    // These are optional: the run must stay readable when its checkpoint, its approver, other runs or the workers are not.
    const waiting = await this.#explainWait(record, mayRead).catch(() => undefined);
    const isReplaced = await isFailureReplaced(saver, record).catch(() => false);
    const reading = mayRead && !wokenBy ? readLatestAnswer(saver, record) : readAnswer(saver, record, wokenBy);
    const answer = await reading.catch(() => undefined);
    const view: RunView = {
      ...runView(record),
      ...(answer && { answer }),
      ...(waiting && { waiting }),
      ...(isReplaced && { superseded: "replaced" }),
    };
    return mayRead ? view : redactRun(view, { runId: view.runId });
  }

  /** Adds the signals that the run has left, if it has ended. */
  async withUnhandledSignals(view: RunView, record?: RunRecord): Promise<RunView> {
    const { saver, enforcer } = this.#coordinator;
    if (!isEnding(view.status)) return view;
    const run = record ?? (await saver.getRun(view.runId, { omitInput: true }));
    return run && (await enforcer.mayReadRun(run.spec))
      ? { ...view, ...(await readUnhandledSignals(saver, run)) }
      : view;
  }

  /** Adds the run that has taken this one's place, if any. */
  async withReplacement(view: RunView, record: RunRecord): Promise<RunView> {
    const { saver, enforcer } = this.#coordinator;
    if (!view.superseded || !(await enforcer.mayReadRun(record.spec))) return view;
    // The run must stay readable when the others are not.
    const replacedBy = await findReplacement(saver, record).catch(() => undefined);
    return replacedBy === undefined ? view : { ...view, replacedBy };
  }

  /** Completes the view in a result. If the run has woken since, the result stays that of its pause. */
  async toRunResult(result: RunResult): Promise<RunResult> {
    const record = await this.#coordinator.saver.getRun(result.run.runId, { omitInput: true });
    const isCurrent = record?.state.status === result.run.status || record?.state.status === "cancelled";
    if (!record || !isCurrent) return result;
    const run = await this.withUnhandledSignals(await this.viewRun(record), record);
    return { ...result, run, ...(run.status === "cancelled" && { interrupts: [] }) };
  }

  /**
   * Returns the result of the attempt that `end` reports. Returns undefined if a failover has lost its final commit, so that the run
   * executes again (P32).
   */
  async recordResult(
    before: RunSummary,
    end: RunEnd,
    { encoded = false, output = true }: WaitOptions,
  ): Promise<RunResult | undefined> {
    // A result that was too large for a message, or omitted for another caller, must be read from the store.
    const isComplete = end.outputOmitted ? !output : encoded || (end.values ?? end.live) !== undefined;
    // Callers that request encoded results need only the outcome, which saves a store read.
    const stored = encoded && isComplete ? withOutcome(before, end) : await this.record(before.spec.runId);
    const hasWoken = (stored.state.woken?.attempt ?? 0) > end.attempt;
    const record = hasWoken ? withOutcome(stored, end) : stored;
    const { runId, threadId } = record.spec;
    if (!isTerminal(record.state.status) || (this.#coordinator.saver.shared && record.state.attempt > end.attempt)) {
      this.#feeds.discardResult(runId);
      return undefined;
    }
    const whole = isComplete ? end : await loadRunResult(this.#coordinator.saver, runId, threadId, record.state);
    const result = runResult(record, whole, encoded, output);
    if (!noteOf(record.state).answer) return result;
    // The run must stay readable when its approver's document is not.
    const answer = await readAnswer(this.#coordinator.saver, record).catch(() => undefined);
    return answer ? { ...result, run: { ...result.run, answer } } : result;
  }

  async #explainWait(record: RunRecord, mayRead: boolean): Promise<RunWait | undefined> {
    if (record.state.status === "queued" || awaitsItsTurn(record.state))
      return await this.#coordinator.explainWait(record);
    return mayRead ? await describePause(this.#coordinator.saver, record) : undefined;
  }
}

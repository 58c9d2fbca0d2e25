/** Shows each submission as one run, whichever of its records a caller names. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../errors.ts";
import type { RunResult, RunView, WaitOptions } from "../../run/api/runs-api.ts";
import { linkKindOf } from "../../run/chain-links.ts";
import { redactRun } from "../../run/residency/cross-zone/redacted-runs-api.ts";
import { isEnding, isTerminal, type RunRecord } from "../../run/run-record.ts";
import type { RunSummary } from "../../run/run-summary.ts";
import type { RunEnd } from "../../run/worker-protocol-types.ts";
import { loadRunResult } from "../../storage/checkpoint/read/load-run-result.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import type { FeedRegistry } from "../../storage/feed/feed-registry.ts";
import type { RunChain } from "../../storage/waits/chain/run-chain.ts";
import {
  isFailureReplaced,
  isWaitReplaced,
  type RunStanding,
  readFirstRecord,
  readRunStanding,
  standingReader,
} from "../../storage/waits/chain/run-standing.ts";
import { readUnhandledSignals } from "../../storage/waits/messages/unhandled-signals.ts";
import { readAnswer } from "../../storage/waits/resumes/approver-documents.ts";
import { withSafeErrors } from "../../util/safe-error.ts";
import { runResult, runView, withOutcome } from "./response-views.ts";

type Coordinator = Pick<CoordinatorCore, "saver" | "enforcer" | "explainWait">;
type Feeds = Pick<FeedRegistry, "discardResult">;

export class RunReader {
  readonly #coordinator: Coordinator;
  readonly #feeds: Feeds;
  readonly #chain: RunChain;

  constructor(coordinator: Coordinator, feeds: Feeds, chain: RunChain) {
    this.#coordinator = coordinator;
    this.#feeds = feeds;
    this.#chain = chain;
  }

  /** Returns the run that a record belongs to, as it stands now. */
  async viewRun(record: RunRecord): Promise<RunView> {
    const reader = standingReader(this.#coordinator.saver);
    const first = await readFirstRecord(reader, record);
    return await this.viewStanding(first, await readRunStanding(reader, first), reader);
  }

  /** `reader` is the `standingReader` that has read the standing. */
  async viewStanding(first: RunRecord, standing: RunStanding, reader: Saver): Promise<RunView> {
    const { latest, status, error, rejection } = withSafeErrors(standing);
    const isReplaced = isWaitReplaced(standing) || (await isFailureReplaced(reader, latest).catch(() => false));
    return await this.#redact(latest, {
      ...asSubmitted(await this.#describe(latest, status !== "cancelled"), first),
      status,
      ...(error && { error }),
      ...(rejection && { rejection }),
      ...(isReplaced && { superseded: "replaced" }),
    });
  }

  /** Adds the signals that the run has left, if it has ended. `record` is any of its records. */
  async withUnhandledSignals(view: RunView, record?: RunRecord): Promise<RunView> {
    const { saver, enforcer } = this.#coordinator;
    if (!isEnding(view.status)) return view;
    const run = record ?? (await saver.getRun(view.runId, { omitInput: true }));
    return run && (await enforcer.mayReadRun(run.spec))
      ? { ...view, ...(await readUnhandledSignals(saver, run)) }
      : view;
  }

  /** Returns one record as if it were a run. Only the LangGraph API, remote runners and webhook delivery may use this. */
  async viewRecord(record: RunRecord, explainsPause = false): Promise<RunView> {
    return await this.#redact(record, await this.#describe(record, explainsPause));
  }

  /** Turns the result of a run's latest record into the run's. If the run has moved on since, it keeps that record's status. */
  async toRunResult(result: RunResult): Promise<RunResult> {
    const reader = standingReader(this.#coordinator.saver);
    const record = await reader.getRun(result.run.runId);
    if (!record) return result;
    const standing = await readRunStanding(reader, record);
    if (standing.latest.ticket !== record.ticket) return await this.underRunId(result);
    const view = await this.viewStanding(await readFirstRecord(reader, record), standing, reader);
    const run = await this.withUnhandledSignals(view, record);
    return { ...result, run, ...(run.status === "cancelled" && { interrupts: [] }) };
  }

  /** Gives the result of one record the ID, time and metadata of its run. */
  async underRunId(result: RunResult): Promise<RunResult> {
    const reader = standingReader(this.#coordinator.saver);
    const record = await reader.getRun(result.run.runId);
    if (!record || !linkKindOf(record.spec)) return result;
    return { ...result, run: asSubmitted(result.run, await readFirstRecord(reader, record)) };
  }

  /** Returns undefined if a failover has lost the final commit that `end` reports, so that the run executes again (P32). */
  async recordResult(
    before: RunSummary,
    end: RunEnd,
    { encoded = false, output = true }: WaitOptions,
  ): Promise<RunResult | undefined> {
    // A result that was too large for a message, or omitted for another caller, must be read from the store.
    const isComplete = end.outputOmitted ? !output : encoded || (end.values ?? end.live) !== undefined;
    // Callers that request encoded results need only the outcome, which saves a store read.
    const record = encoded && isComplete ? withOutcome(before, end) : await this.record(before.spec.runId);
    const { runId, threadId } = record.spec;
    if (!isTerminal(record.state.status) || (this.#coordinator.saver.shared && record.state.attempt > end.attempt)) {
      this.#feeds.discardResult(runId);
      return undefined;
    }
    const whole = isComplete ? end : await loadRunResult(this.#coordinator.saver, runId, threadId, record.state);
    const result = runResult(record, whole, encoded, output);
    return record.spec.chain?.answer ? { ...result, run: await this.#withAnswer(record) } : result;
  }

  /** Throws `NotFound`. */
  async record(runId: string): Promise<RunRecord> {
    const record = await this.#coordinator.saver.getRun(runId);
    if (record) return record;
    throw new AgentmaticError(
      "NotFound",
      `Run ${runId} was not found. Check the ID; its thread may have been deleted.`,
    );
  }

  async #withAnswer(record: RunSummary): Promise<RunView> {
    // The run must stay readable when its approver's document is not.
    const answer = await readAnswer(this.#coordinator.saver, record.spec).catch(() => undefined);
    return { ...runView(record), ...(answer && { answer }) };
  }

  async #describe(record: RunRecord, explainsPause: boolean): Promise<RunView> {
    const { status } = record.state;
    const explaining =
      status === "queued"
        ? this.#coordinator.explainWait(record)
        : status === "interrupted" && explainsPause
          ? this.#chain.describe(record)
          : undefined;
    // The explanation is optional: the run must stay readable when its checkpoint or the workers are not.
    const waiting = await explaining?.catch(() => undefined);
    return { ...(await this.#withAnswer(record)), ...(waiting && { waiting }) };
  }

  async #redact({ spec }: RunRecord, view: RunView): Promise<RunView> {
    return (await this.#coordinator.enforcer.mayReadRun(spec)) ? view : redactRun(view, { runId: view.runId });
  }
}

function asSubmitted({ metadata: _ofAnswer, ...latest }: RunView, first: RunRecord): RunView {
  const { runId, createdAtMs, metadata } = runView(first);
  return { ...latest, runId, createdAtMs, ...(metadata && { metadata }) };
}

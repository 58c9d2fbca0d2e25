/** Reads runs and their results as the runs API shows them. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../errors.ts";
import type { RunResult, RunView, WaitOptions } from "../../run/api/runs-api.ts";
import { redactRun } from "../../run/residency/cross-zone/redacted-runs-api.ts";
import { isTerminal, type RunRecord } from "../../run/run-record.ts";
import type { RunSummary } from "../../run/run-summary.ts";
import type { RunEnd } from "../../run/worker-protocol-types.ts";
import { loadRunResult } from "../../storage/checkpoint/read/load-run-result.ts";
import type { FeedRegistry } from "../../storage/feed/feed-registry.ts";
import { readAnswer } from "../../storage/waits/chain/approver-documents.ts";
import { SupersessionReader } from "../../storage/waits/chain/supersession-reader.ts";
import { runResult, runView, withOutcome } from "./response-views.ts";

export class RunReader {
  readonly #coordinator: CoordinatorCore;
  readonly #feeds: FeedRegistry;
  readonly #supersessions: SupersessionReader;

  constructor(coordinator: CoordinatorCore, feeds: FeedRegistry) {
    this.#coordinator = coordinator;
    this.#feeds = feeds;
    this.#supersessions = new SupersessionReader(coordinator.saver);
  }

  /** Returns undefined if a failover has lost the final commit that `end` reports, so that the run executes again (P32). */
  async result(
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
    return record.spec.chain?.answer ? { ...result, run: await this.viewWithAnswer(record) } : result;
  }

  async viewWithAnswer(record: RunSummary): Promise<RunView> {
    // The run must stay readable when its approver's document is not.
    const answer = await readAnswer(this.#coordinator.saver, record.spec).catch(() => undefined);
    return { ...runView(record), ...(answer && { answer }) };
  }

  async view(record: RunRecord): Promise<RunView> {
    const { runId } = record.spec;
    // The explanation is optional: the run must stay readable when its checkpoint or the workers are not.
    const waiting =
      record.state.status === "queued" && (await this.#coordinator.explainWait(record).catch(() => undefined));
    const superseded = await this.#supersessions.read(record).catch(() => undefined);
    const view = {
      ...(await this.viewWithAnswer(record)),
      ...(waiting && { waiting }),
      ...(superseded && { superseded }),
    };
    return (await this.#coordinator.enforcer.mayReadRun(record.spec)) ? view : redactRun(view, { runId });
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
}

/** Rolls back a failed import before any run can use the partial thread. */

import { AgentmaticError, errorValue } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { end, requestCancel } from "../../../run/lifecycle/state-transitions.ts";
import { ThreadRuleStore } from "../../../run/residency/thread-rule-store.ts";
import { isTerminal, type RunRecord } from "../../../run/run-record.ts";
import { liveRuns } from "../../../run/store/run-store-interface.ts";
import { updateRunRecord } from "../../../run/store/update-run-record.ts";
import type { EncodedValues, Saver } from "../../checkpoint/saver.ts";
import { rollBackSignals, rollBackThreadRecord } from "../thread-metadata-and-signals.ts";
import { rollBackTurnFiles } from "../transfer-turn-files.ts";

export interface FailedImport {
  readonly saver: Saver;
  readonly ports: Ports;
  readonly threadId: string;
  readonly runId: string;
  /** Whether the caller supplied the run ID, and so can continue the import with another call. */
  readonly isResumable: boolean;
  readonly documents: EncodedValues | undefined;
}

/** After these errors, the import may be retried or another call may be continuing it. */
const resumableCodes = ["Unavailable", "FencedOut", "Conflict", "StaleAttempt"] as const;
/** Limits the retries when concurrent calls or new runs interfere with the rollback. */
const maxAttempts = 20;

/** Never throws, so that the caller reports the original error. A failed rollback is logged. */
export async function rollBackImport(failed: FailedImport, thrown: unknown): Promise<void> {
  const { saver, ports, threadId, runId, isResumable } = failed;
  const error = AgentmaticError.from(thrown);
  try {
    const record = await saver.getRun(runId);
    if (!record || record.state.status === "succeeded") return;
    if (isResumable && !isTerminal(record.state.status) && AgentmaticError.is(error, ...resumableCodes)) return;
    const [first] = await saver.commits({ threadId, afterSeq: 0, limit: 1 });
    if (first?.checkpoint.runId !== runId) {
      // A thread with checkpoints is not the import's, and may have the same signals, as when it is copied onto itself.
      if (!first) await rollBackSignals(failed, failed.documents);
      await discardEmptyImport(failed, error);
    } else {
      if (!(await takeOverImport(failed))) return;
      const restoreOtherSignals = await rollBackSignals(failed, failed.documents);
      if (!(await deletePartialThread(failed))) return;
      await restoreOtherSignals();
    }
    await rollBackTurnFiles(failed, failed.documents);
    if (!(await rollBackThreadRecord(failed, failed.documents))) return;
    // Remove the residency rule after the data, so that the data never exists without it.
    await new ThreadRuleStore(saver, ports.ids).rollBack(threadId, runId);
  } catch (failure) {
    const { message } = AgentmaticError.from(failure);
    ports.logger.log(
      "warn",
      "Failed to roll back an import; remove the partial thread with deleteThread(threadId, runId)",
      { threadId, runId, error: message },
    );
  }
}

/** Removes an import run that wrote nothing, which frees the thread for any queued run. */
async function discardEmptyImport({ saver, runId }: FailedImport, error: AgentmaticError): Promise<void> {
  await failRun(saver, runId, error);
  try {
    await saver.deleteRun(runId);
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "ThreadBusy")) throw thrown;
  }
}

/**
 * Stops concurrent calls with the same run ID: the cancellation request rejects new ones, and the claim fences out
 * running ones. Returns false if one of them has completed the import.
 */
async function takeOverImport({ saver, ports, threadId, runId }: FailedImport): Promise<boolean> {
  const owner = ports.ids.next();
  for (let tries = 1; ; tries++) {
    const { status, attempt } = (await updateRunRecord(saver, runId, requestCancel)).state;
    if (isTerminal(status)) return status !== "succeeded";
    try {
      await saver.claim({ threadId, runId, attempt, owner, nonce: ports.ids.next() });
      return true;
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "StaleAttempt") || tries === maxAttempts) throw thrown;
    }
  }
}

/** @throws `Conflict` if the import is being rolled back. */
export function assertNotRollingBack({ spec, state }: RunRecord): void {
  if (!state.cancelRequested) return;
  const text = `runId: import ${spec.runId} of thread ${spec.threadId} is being rolled back. If this persists, call deleteThread(threadId, runId).`;
  throw new AgentmaticError("Conflict", text);
}

/**
 * Fails the queued runs, then deletes the thread while the import still holds it, so that no run starts on partial
 * data. The thread had no earlier checkpoints, so only old run records are lost with it. Returns false if a new import
 * has replaced this one.
 */
async function deletePartialThread({ saver, threadId, runId }: FailedImport): Promise<boolean> {
  const text = `This run was queued behind an import of thread ${threadId}, which failed. Submit the run again.`;
  const importFailed = new AgentmaticError("Conflict", text);
  for (let tries = 1; ; tries++) {
    for await (const { spec } of liveRuns(saver, threadId)) {
      if (spec.runId !== runId) await failRun(saver, spec.runId, importFailed);
    }
    try {
      await saver.deleteThread(threadId, runId);
      return true;
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "ThreadBusy", "Unavailable") || tries === maxAttempts) throw thrown;
    }
    // The deletion may have succeeded anyway, and the thread may have been recreated. If the store is still down, this
    // read throws.
    const state = (await saver.getRun(runId))?.state;
    if (!state) return true;
    if (state.status === "succeeded" || !(state.cancelRequested || isTerminal(state.status))) return false;
  }
}

async function failRun(saver: Saver, runId: string, error: AgentmaticError): Promise<void> {
  await updateRunRecord(saver, runId, (record) =>
    end(record, "failed", { checkpointId: null, error: errorValue(error) }),
  );
}

/** Takes back what an import has written, before anybody builds on it. */
import type { Saver } from "../checkpoint/saver.ts";
import { AgentmaticError, errorValue } from "../errors.ts";
import type { Ports } from "../ports.ts";
import { ThreadRules } from "../residency/thread-rules.ts";
import { changeRecord } from "../run/ledger.ts";
import { isTerminal, type RunRecord } from "../run/record.ts";
import { liveRuns } from "../run/store.ts";
import { end, requestCancel } from "../run/transitions.ts";

export interface Import {
  readonly saver: Saver;
  readonly ports: Ports;
  readonly threadId: string;
  readonly runId: string;
  /** The caller knows the run's id, and can go on with it. */
  readonly named: boolean;
}

/** After these the same call may be made again; somebody else may be at it. */
const another = ["Unavailable", "FencedOut", "Conflict", "StaleAttempt"] as const;
/** Runs that are admitted while the thread is cleared. */
const triesMax = 20;

/** Never throws: what went wrong first is what counts, and a store that is out of reach takes nothing back either. */
export async function undo(given: Import, thrown: unknown): Promise<void> {
  const { saver, ports, threadId, runId, named } = given;
  const error = AgentmaticError.from(thrown);
  try {
    const record = await saver.getRun(runId);
    if (!record || record.state.status === "succeeded") return;
    if (named && !isTerminal(record.state.status) && AgentmaticError.is(error, ...another)) return;
    const [first] = await saver.commits({ threadId, afterSeq: 0, limit: 1 });
    if (first?.checkpoint.runId !== runId) await giveUp(given, error);
    else if (!(await seize(given)) || !(await clear(given))) return;
    // Not before the data: it must never be there without its rule.
    await new ThreadRules(saver, ports.ids).takeBack(threadId, runId);
  } catch (failure) {
    const { message } = AgentmaticError.from(failure);
    ports.logger.log("warn", "an import was not taken back", { threadId, runId, error: message });
  }
}

/** Nothing was written: the thread stays, and goes to whoever waits for it. */
async function giveUp({ saver, runId }: Import, error: AgentmaticError): Promise<void> {
  await fail(saver, runId, error);
  try {
    await saver.deleteRun(runId);
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "ThreadBusy")) throw thrown;
  }
}

/**
 * Another call with the same id may be at the import. The wish to cancel turns away those who come later, and a claim those who
 * are there. False where one of them has brought it to its end.
 */
async function seize({ saver, ports, threadId, runId }: Import): Promise<boolean> {
  const owner = ports.ids.next();
  for (let tries = 1; ; tries++) {
    const { status, attempt } = (await changeRecord(saver, runId, requestCancel)).state;
    if (isTerminal(status)) return status !== "succeeded";
    try {
      await saver.claim({ threadId, runId, attempt, owner, nonce: ports.ids.next() });
      return true;
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "StaleAttempt") || tries === triesMax) throw thrown;
    }
  }
}

/** Throws `Conflict` for an import that nobody may go on with. */
export function checkWanted({ spec, state }: RunRecord): void {
  if (!state.cancelRequested) return;
  const text = `runId: import ${spec.runId} of thread ${spec.threadId} is being taken back; if it stays so, call deleteThread(threadId, runId)`;
  throw new AgentmaticError("Conflict", text);
}

/**
 * Runs that wait for the thread end first, and the import holds it until it is gone: none must begin on a part of it. The thread
 * had no checkpoints before; with it go the records of runs that ended without one. False where a new import is in its place.
 */
async function clear({ saver, threadId, runId }: Import): Promise<boolean> {
  const text = `thread ${threadId}: the import that this run has waited for has failed; start it again`;
  const lost = new AgentmaticError("Conflict", text);
  for (let tries = 1; ; tries++) {
    for await (const { spec } of liveRuns(saver, threadId)) {
      if (spec.runId !== runId) await fail(saver, spec.runId, lost);
    }
    try {
      await saver.deleteThread(threadId, runId);
      return true;
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "ThreadBusy", "Unavailable") || tries === triesMax) throw thrown;
    }
    // It may be gone all the same, and another thread in its place. A store that stays away ends it here.
    const state = (await saver.getRun(runId))?.state;
    if (!state) return true;
    if (state.status === "succeeded" || !(state.cancelRequested || isTerminal(state.status))) return false;
  }
}

async function fail(saver: Saver, runId: string, error: AgentmaticError): Promise<void> {
  await changeRecord(saver, runId, (record) => end(record, "failed", { checkpointId: null, error: errorValue(error) }));
}

/** Takes back what an import has written, before anybody builds on it. */
import type { Saver } from "../checkpoint/saver.ts";
import { AgentmaticError, errorValue } from "../errors.ts";
import type { Ports } from "../ports.ts";
import { ThreadRules } from "../residency/thread-rules.ts";
import { changeRecord } from "../run/ledger.ts";
import { isTerminal } from "../run/record.ts";
import { liveRuns } from "../run/store.ts";
import { end } from "../run/transitions.ts";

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
    if (first?.checkpoint.runId === runId) await clear(given);
    else await giveUp(given, error);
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
 * Runs that wait for the thread end first, and the import holds it until it is gone: none must begin on a part of it. The thread
 * had no checkpoints before; with it go the records of runs that ended without one.
 */
async function clear({ saver, threadId, runId }: Import): Promise<void> {
  const text = `thread ${threadId}: the import that this run has waited for has failed; start it again`;
  const lost = new AgentmaticError("Conflict", text);
  for (let tries = 1; ; tries++) {
    for await (const { spec } of liveRuns(saver, threadId)) {
      if (spec.runId !== runId) await fail(saver, spec.runId, lost);
    }
    try {
      return await saver.deleteThread(threadId, runId);
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "ThreadBusy") || tries === triesMax) throw thrown;
    }
  }
}

async function fail(saver: Saver, runId: string, error: AgentmaticError): Promise<void> {
  await changeRecord(saver, runId, (record) => end(record, "failed", { checkpointId: null, error: errorValue(error) }));
}

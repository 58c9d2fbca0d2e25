/**
 * Claims that invokes of LangGraph.js have left behind. Their own process gives them back; where it has ended before that,
 * the thread would never be free for those who prune and expire.
 */
import { AgentmaticError, errorValue } from "../errors.ts";
import { invokeGraph } from "../run/holder.ts";
import type { RunRecord } from "../run/record.ts";
import { eachRun, type RunStore, runQueryMax } from "../run/store.ts";
import { end } from "../run/transitions.ts";
import type { HistoryStore } from "./history.ts";

/** Milliseconds without a write after which an invoke gives its claim back. */
export const releaseAfterMsDefault = 10_000;

/** Among which a checkpoint is looked for: only that has a time, and questions and answers are commits without one. */
const lastCommits = 8;

/** Ends a claim. One who is still there is told at his next write, and claims anew where the thread stands as he left it. */
export async function letGo(store: RunStore, record: RunRecord): Promise<void> {
  const text = `thread ${record.spec.threadId}: its claim was left behind`;
  const error = errorValue(new AgentmaticError("FencedOut", text, { details: { left: true } }));
  try {
    await store.updateRun(record.spec.runId, end(record, "cancelled", { checkpointId: null, error }));
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "Conflict", "NotFound")) throw thrown;
  }
}

/**
 * Ends claims, of one thread or all, whose invokes have written nothing since this wall-clock time. Resolves with how many
 * there were.
 */
export async function letGoIdle(store: RunStore & HistoryStore, beforeMs: number, threadId?: string): Promise<number> {
  let ended = 0;
  const of = threadId === undefined ? {} : { threadId };
  for await (const run of eachRun(store, { ...of, statuses: ["queued", "running"], limit: runQueryMax })) {
    if (run.spec.graph.name !== invokeGraph.name || !(await isIdle(store, run, beforeMs))) continue;
    await letGo(store, run);
    ended++;
  }
  return ended;
}

async function isIdle(store: HistoryStore, { spec, headSeq }: RunRecord, beforeMs: number): Promise<boolean> {
  if (spec.createdAtMs >= beforeMs) return false;
  if (headSeq === 0) return true;
  const afterSeq = Math.max(0, headSeq - lastCommits);
  const last = (await store.commits({ threadId: spec.threadId, afterSeq, limit: lastCommits })).at(-1);
  return (last?.checkpoint.atMs ?? 0) < beforeMs;
}

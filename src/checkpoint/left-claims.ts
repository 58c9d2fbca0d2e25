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

/** Commits among which a claim's last checkpoint is looked for: at once, and in all. */
const pageCommits = 8;
const commitsMax = 1_024;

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

/** Only a checkpoint has a time; questions, answers and results may be commits without one. */
async function isIdle(store: HistoryStore, { spec, state, headSeq }: RunRecord, beforeMs: number): Promise<boolean> {
  if (spec.createdAtMs >= beforeMs) return false;
  const oldest = Math.max(state.claimSeq ?? headSeq, headSeq - commitsMax);
  for (let seq = headSeq; seq > oldest; seq -= pageCommits) {
    const query = { threadId: spec.threadId, afterSeq: Math.max(oldest, seq - pageCommits), limit: pageCommits };
    const last = (await store.commits(query)).at(-1);
    if (last) return (last.checkpoint.atMs ?? 0) < beforeMs;
  }
  return true;
}

/** Removes part of a thread's history: its old checkpoints, or one run. See lua/prune.ts for the stages. */

import { AgentmaticError } from "../../../src/errors.ts";
import { acceptsMessages } from "../../../src/run/lifecycle/pause-transitions.ts";
import {
  checkPrune,
  type HistoryRow,
  type PrunePlan,
  planPrune,
  planRunRemoval,
  stripCheckpoint,
} from "../../../src/storage/checkpoint/prune-plan.ts";
import type { PruneRequest } from "../../../src/storage/checkpoint/saver.ts";
import { checkIdle } from "../../../src/storage/checkpoint/store-errors.ts";
import { packText } from "../codec/bytes-as-text.ts";
import { encodeMeta } from "../codec/commits.ts";
import type { Reply } from "../connection/transport-interface.ts";
import * as removals from "../lua/prune.ts";
import type { StoreContext } from "../store-context.ts";
import { type CommitRow, readCommitPages } from "./checkpoint-reads.ts";
import { unindexRun } from "./remove-run-index-entries.ts";
import { locateRun, readRecord } from "./runs.ts";

/** Keeps each script short, because a script blocks the server. */
const maxCommitsPerScript = 500;
/** How many times a removal is planned again after concurrent changes to the thread. */
const maxAttempts = 20;

export async function prune(store: StoreContext, request: PruneRequest): Promise<number> {
  await store.checkIds({ threadId: request.threadId });
  checkPrune(request);
  return removeCheckpoints(store, request.threadId, (rows, headId) => planPrune(rows, headId, request));
}

export async function deleteRun(store: StoreContext, runId: string): Promise<void> {
  await store.checkIds({ runId });
  const run = await locateRun(store, runId);
  if (!run) return;
  const { threadId, token, record } = run;
  try {
    await removeCheckpoints(store, threadId, (rows, headId) => planRunRemoval(rows, headId, record), runId);
  } catch (thrown) {
    // Ignore the error if another caller has already deleted the run.
    if (await readRecord(store, runId, threadId)) throw thrown;
  }
  await unindexRun(store, runId, threadId, token);
}

export async function deleteRecords(store: StoreContext, threadId: string, runIds: readonly string[]): Promise<void> {
  await store.checkIds({ threadId });
  for (const runId of runIds) {
    const run = await readRecord(store, runId, threadId, { omitInput: true });
    if (run && acceptsMessages(run.record.state)) continue;
    if (run) await store.onThread(removals.deleteRecord, threadId, [runId]);
    await unindexRun(store, runId, threadId, run?.token ?? "");
  }
}

type Plan = (rows: readonly HistoryRow[], headId: string | null) => PrunePlan;

/**
 * Removes the checkpoints that `plan` selects and returns their count. The record of `runId` is deleted with the last
 * batch.
 */
async function removeCheckpoints(store: StoreContext, threadId: string, plan: Plan, runId = ""): Promise<number> {
  let hidden = 0;
  for (let tries = 0; tries < maxAttempts; tries++) {
    const headFields = (await store.onThread(removals.readPlanInputs, threadId, [])) as readonly (string | null)[];
    const [active = null, headId = null] = headFields.slice(4);
    // A claim of the paused run raises the epoch, which invalidates the plan.
    const mayBePaused = runId === "" && active !== null;
    const holder = mayBePaused ? await readRecord(store, active, threadId, { omitInput: true }) : undefined;
    if (!holder?.record.state.pause) checkIdle(threadId, active);
    const rows: CommitRow[] = [];
    for await (const page of readCommitPages(store, threadId, 0, Number.POSITIVE_INFINITY, false))
      rows.push(...page.rows);
    const pruning = plan(rows.map(historyRow), headId);
    const pruneId = store.ports.ids.next();
    const guard = [...headFields.slice(0, 4).map((field) => field ?? ""), pruneId, active ?? ""];
    const removed = new Set([...pruning.removed, ...pruning.valuesOnly.keys()]);
    const toHide = rows.filter(({ hollow, seq }) => !hollow && removed.has(seq)).map(({ seq }) => String(seq));
    const done = await hide(store, threadId, guard, toHide, runId);
    hidden += done.hidden;
    if (!done.isComplete) continue;
    const last = toHide.length > 0 || runId !== "" ? pruneId : (headFields[3] ?? "");
    for (const part of toBatches(pruning.removed.map(String))) {
      await store.onThread(removals.drop, threadId, [last, ...part]);
    }
    await shrink(store, threadId, last, pruning);
    return hidden;
  }
  throw new AgentmaticError(
    "Unavailable",
    `Could not remove checkpoints: thread ${threadId} changed concurrently ${maxAttempts} times. Retry when it is idle.`,
  );
}

/** Hides checkpoints in batches, stopping early if the thread has changed since the plan was made. */
async function hide(
  store: StoreContext,
  threadId: string,
  guard: readonly string[],
  seqs: readonly string[],
  runId: string,
): Promise<{ readonly hidden: number; readonly isComplete: boolean }> {
  let hidden = 0;
  const all = toBatches(seqs);
  if (all.length === 0 && runId !== "") all.push([]);
  for (const [at, part] of all.entries()) {
    const last = at === all.length - 1;
    const reply = await store.onThread(removals.hide, threadId, [...guard, last ? runId : "", ...part]);
    const [verdict, active] = reply as readonly Reply[];
    if (verdict === "busy") checkIdle(threadId, String(active));
    if (verdict === "changed") return { hidden, isComplete: false };
    hidden += part.length;
  }
  return { hidden, isComplete: true };
}

/** Reduces pruned commits to the values that remaining checkpoints still reference. */
async function shrink(
  store: StoreContext,
  threadId: string,
  lastPrune: string,
  { valuesOnly }: PrunePlan,
): Promise<void> {
  if (valuesOnly.size === 0) return;
  for await (const { rows } of readCommitPages(store, threadId, 0, Number.POSITIVE_INFINITY, true)) {
    const args: string[] = [];
    for (const { seq, epoch, checkpoint } of rows) {
      const needs = valuesOnly.get(seq);
      if (!needs) continue;
      const retained = stripCheckpoint(checkpoint, needs);
      args.push(String(seq), encodeMeta(retained, epoch), packText(retained.values, retained.changes));
    }
    if (args.length > 0) await store.onThread(removals.shrink, threadId, [lastPrune, ...args]);
  }
}

function historyRow({ seq, hollow, checkpoint }: CommitRow): HistoryRow {
  return { ...checkpoint, seq, hollow, atMs: checkpoint.atMs ?? 0 };
}

function toBatches(all: readonly string[]): string[][] {
  const count = Math.ceil(all.length / maxCommitsPerScript);
  return Array.from({ length: count }, (_, at) => all.slice(at * maxCommitsPerScript, (at + 1) * maxCommitsPerScript));
}

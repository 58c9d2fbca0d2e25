/**
 * Release 0.7 executed all runs of a key on one thread. Its unfinished runs stay there, and that thread keeps their order. They go to the
 * front of the key's line, so that later runs wait for them or replace them. The placeholder run with which release 0.8 occupied the
 * thread ends.
 */

import { submittedRunId } from "../../run/chain-links.ts";
import { isHaltedRun } from "../../run/errors/halting-refusals.ts";
import { isPlaceholderRun } from "../../run/lifecycle/claim-only-runs.ts";
import { end } from "../../run/lifecycle/state-transitions.ts";
import { keyThreadPlace } from "../../run/run-places.ts";
import { isEnding, type RunRecord } from "../../run/run-record.ts";
import { putIfAbsent } from "../../run/store/document-scans-and-updates.ts";
import { liveRuns } from "../../run/store/run-store-interface.ts";
import { isKeyThread } from "../../run/workflow-key.ts";
import { threadQueryMax } from "../../storage/checkpoint/history-maintenance-interface.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { readRunStanding, standingReader } from "../../storage/waits/chain/run-standing.ts";
import { HeldRunQueue } from "../../storage/waits/held/held-run-queue.ts";
import { encodeEntry, entryOf, listEntries, readHolders } from "../../storage/waits/lines/line-documents.ts";
import type { MigrationContext, MigrationPage, MigrationStep } from "../migration-step.ts";
import { eachLivePage } from "./each-live-page.ts";
import { insertHolders } from "./insert-holders.ts";

export const lineUpKeyThreads: MigrationStep = {
  subject: "keyed runs of release 0.7",
  async *scan(context: MigrationContext): AsyncGenerator<MigrationPage, void> {
    for await (const threadId of eachKeyThread(context.saver)) yield await planThread(context, threadId);
  },
};

async function* eachKeyThread(saver: Saver): AsyncGenerator<string, void> {
  for (let after: string | undefined; ; ) {
    const page = await saver.threads({ limit: threadQueryMax, ...(after && { after }) });
    yield* page.filter(isKeyThread);
    if (page.length < threadQueryMax) break;
    after = page.at(-1);
  }
  // That list lacks the threads without a commit.
  for await (const page of eachLivePage(saver))
    for (const { spec, active } of page)
      if (active && isKeyThread(spec.threadId) && !(await saver.head(spec.threadId))?.seq) yield spec.threadId;
}

async function planThread(context: MigrationContext, threadId: string): Promise<MigrationPage> {
  const { saver } = context;
  const live: RunRecord[] = [];
  for await (const record of liveRuns(saver, threadId, { omitInput: true })) live.push(record);
  const placeholders = live.filter(({ spec }) => isPlaceholderRun(spec));
  const queued = live.filter(({ spec }) => !isPlaceholderRun(spec) && spec.kind !== "update");
  const runs = await listUnfinished(context, threadId, queued);
  const missing = await selectMissing(saver, runs);
  const convert = async () => {
    if (missing.length > 0) await lineUp(context, runs[0]!, missing);
    // This comes last, because a thread without a commit is found by its active run.
    for (const record of placeholders)
      await saver.updateRun(record.spec.runId, end(record, "cancelled", { checkpointId: null, skipped: true }));
  };
  return { count: missing.length + placeholders.length, convert };
}

/** Returns the first records of the thread's unfinished runs, in order. A paused, halted or held run has no live record. */
async function listUnfinished(
  { saver, ports }: MigrationContext,
  threadId: string,
  live: readonly RunRecord[],
): Promise<RunRecord[]> {
  const reader = standingReader(saver);
  const writerId = (await saver.head(threadId))?.runId;
  const held = await new HeldRunQueue(saver, threadId, ports.ids).list();
  const ids = new Set(live.map(({ spec }) => submittedRunId(spec)));
  for (const runId of [...(writerId ? [writerId] : []), ...held.map((run) => run.runId)]) {
    const record = await reader.getRun(runId);
    // The cost of a standing grows with the thread's history, and most threads end with a success.
    if (!record || record.state.status === "succeeded") continue;
    const { status, latest } = await readRunStanding(reader, record);
    if (!isEnding(status) || isHaltedRun(latest)) ids.add(submittedRunId(record.spec));
  }
  const runs = await Promise.all([...ids].map((id) => reader.getRun(id)));
  return runs.filter((run) => run !== undefined).sort((a, b) => a.ticket - b.ticket);
}

/** Returns the runs that neither hold the key nor wait for it. */
async function selectMissing(saver: Saver, runs: readonly RunRecord[]): Promise<RunRecord[]> {
  if (runs.length === 0) return [];
  const { line } = keyThreadPlace(runs[0]!.spec);
  const listed = new Set([
    ...(await readHolders(saver, line)),
    ...(await listEntries(saver, line)).map(({ id }) => id),
  ]);
  return runs.filter(({ spec }) => !listed.has(spec.runId));
}

async function lineUp(context: MigrationContext, first: RunRecord, missing: readonly RunRecord[]): Promise<void> {
  const place = keyThreadPlace(first.spec);
  const holdsKey = await insertHolders(context, place, [first.spec.runId]);
  // Tickets are far below the positions of later runs, which are times.
  for (const run of missing)
    if (run !== first || !holdsKey)
      await putIfAbsent(context.saver, encodeEntry(entryOf(run.spec, { ...place, position: run.ticket })));
}

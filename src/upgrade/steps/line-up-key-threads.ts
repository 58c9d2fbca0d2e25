/**
 * Release 0.7 executed all runs of a key on one thread. Its unfinished runs stay there, and that thread keeps their order. They go to the
 * front of the key's line, so that later runs wait for them or replace them.
 */

import { awaitsStart } from "../../engine/driver/waits/delayed-start.ts";
import { isHaltedRun } from "../../run/errors/halting-refusals.ts";
import { isWriter } from "../../run/former-records.ts";
import { isPlaceholderRun } from "../../run/lifecycle/claim-only-runs.ts";
import { addNote, initialState } from "../../run/lifecycle/state-transitions.ts";
import { withPlace } from "../../run/run-places.ts";
import { anyone, type RunRecord } from "../../run/run-record.ts";
import { putIfAbsent } from "../../run/store/document-scans-and-updates.ts";
import { eachRun, maxRunsPerQuery } from "../../run/store/run-store-interface.ts";
import { isKeyThread } from "../../run/workflow-key.ts";
import { threadQueryMax } from "../../storage/checkpoint/history-maintenance-interface.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { encodeEntry, entryOf, listEntries, readHolders } from "../../storage/waits/lines/line-documents.ts";
import { readWaitingHead } from "../../storage/waits/pending-waits.ts";
import { keyPlaceOf, replace, unlessCorrupt } from "../chains/convert-thread.ts";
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
  const runs = await listUnfinished(saver, threadId);
  const missing = await selectMissing(saver, runs);
  const delayed = runs[0] && (await isDelayed(saver, runs[0])) ? [runs[0]] : [];
  const convert = async () => {
    for (const run of delayed) await queueDelayedRun(context, run);
    if (missing.length > 0) await lineUp(context, runs, missing);
  };
  return { count: new Set([...missing, ...delayed]).size, convert };
}

/** Whether the run is paused before its first node. One that is already due starts instead. */
async function isDelayed(saver: Saver, { spec, state }: RunRecord): Promise<boolean> {
  if (!state.pause?.dueMs || spec.kind !== "input") return false;
  const head = await unlessCorrupt(() => readWaitingHead(saver, spec.threadId));
  return head !== undefined && awaitsStart(head);
}

/** A delayed or debounced run of a key now waits for its start unclaimed, in its line. Only there can a later run replace it. */
async function queueDelayedRun({ saver, ports }: MigrationContext, run: RunRecord): Promise<void> {
  const { pause, coordinator, attempt } = run.state;
  const places = withPlace(run, { ...keyPlaceOf(run), startMs: pause!.dueMs! });
  const { revision, history } = addNote(run, { places }, ports.clock.wallMs());
  const state = { ...initialState(coordinator && anyone), attempt: attempt + 1, revision, history };
  await replace(saver, run, { state });
}

/** Returns the thread's unfinished runs, with the one that has begun first. In a dry run, each pause of a run counts. */
async function listUnfinished(saver: Saver, threadId: string): Promise<RunRecord[]> {
  const writerId = (await saver.head(threadId))?.runId;
  const statuses = ["queued", "running", "interrupted", "failed"] as const;
  const runs: RunRecord[] = [];
  for await (const run of eachRun(saver, {
    threadId,
    statuses,
    limit: maxRunsPerQuery,
    omitInput: true,
    strict: false,
  })) {
    const isUnfinished = run.state.status !== "failed" || (isHaltedRun(run) && isWriter(run, writerId));
    if (isUnfinished && !isPlaceholderRun(run.spec) && run.spec.kind !== "update") runs.push(run);
  }
  const rank = (run: RunRecord) => (isWriter(run, writerId) ? 0 : run.ticket);
  return runs.sort((a, b) => rank(a) - rank(b));
}

/** Returns the runs that neither hold the key nor wait for it. */
async function selectMissing(saver: Saver, runs: readonly RunRecord[]): Promise<RunRecord[]> {
  if (runs.length === 0) return [];
  const { line } = keyPlaceOf(runs[0]!);
  const listed = new Set([
    ...(await readHolders(saver, line)),
    ...(await listEntries(saver, line)).map(({ id }) => id),
  ]);
  return runs.filter(({ spec }) => !listed.has(spec.runId));
}

async function lineUp(
  context: MigrationContext,
  [first]: readonly RunRecord[],
  missing: readonly RunRecord[],
): Promise<void> {
  const holdsKey = await insertHolders(context, keyPlaceOf(first!), [first!.spec.runId]);
  for (const run of missing)
    if (run !== first || !holdsKey)
      await putIfAbsent(context.saver, encodeEntry(entryOf(run.spec, keyPlaceOf(run), run.state)));
}

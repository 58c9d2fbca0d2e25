/**
 * Converts the records of one thread. The write that folds a chain into its first record also lists the others, so a repeated call
 * recognizes those and deletes them. Everything that derives from the later records is written before it.
 */

import { hasCleanupRecord } from "../../engine/driver/cleanup/durable-cleanup.ts";
import { buildPause } from "../../engine/driver/waits/build-pause.ts";
import { Mailbox } from "../../engine/driver/waits/mailbox.ts";
import { AgentmaticError } from "../../errors.ts";
import { isPlaceholderRun } from "../../run/lifecycle/claim-only-runs.ts";
import { scopeOf, toStoredPause } from "../../run/lifecycle/pause-transitions.ts";
import { addNote, end } from "../../run/lifecycle/state-transitions.ts";
import { AuditRecordStore } from "../../run/residency/audit/audit-record-store.ts";
import { keyLineId, placesOf, replacedError } from "../../run/run-places.ts";
import {
  anyone,
  isTerminal,
  type Place,
  type RunRecord,
  type RunSpec,
  type RunState,
  withEndTime,
} from "../../run/run-record.ts";
import type { Pause, RunChange } from "../../run/store/wait-store-interface.ts";
import { isKeyThread } from "../../run/workflow-key.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { resumeTopic } from "../../storage/waits/messages/stored-messages.ts";
import { readWaitingHead } from "../../storage/waits/pending-waits.ts";
import type { MigrationContext } from "../migration-step.ts";
import {
  type Chain,
  currentRecordOf,
  hasEndedAsPause,
  isHeld,
  linkKindOf,
  type OldRecord,
  wakeRunId,
} from "./chain-links.ts";
import { convertRejectedAnswer, convertResumes } from "./convert-resumes.ts";
import { foldSpec, foldState } from "./fold-chain.ts";
import { deleteRecordDocuments, moveRunDocuments } from "./move-run-documents.ts";
import { findReplacement, isReplaced, type OldThread, readOldThread } from "./old-thread.ts";

/** Whether a release before 0.9 has stored the record in a form that this release does not read. */
export function needsConversion(record: OldRecord): boolean {
  return (
    linkKindOf(record) !== undefined || hasEndedAsPause(record) || lacksKeyPlace(record) || occupiesKeyThread(record)
  );
}

export async function convertThread(context: MigrationContext, threadId: string): Promise<void> {
  const { saver } = context;
  let thread = await readOldThread(saver, threadId);
  const placeholders = thread.records.filter(occupiesKeyThread);
  for (const record of placeholders)
    await replace(saver, record, { state: end(record, "cancelled", { checkpointId: null, skipped: true }) });
  if ((await restartCleanups(saver, thread)) || placeholders.length > 0) thread = await readOldThread(saver, threadId);
  if (thread.folded.length + thread.strays.length > 0) {
    for (const record of thread.strays) await convertRejectedAnswer(context, record);
    await deleteRecords(context, threadId, [...thread.folded, ...thread.strays]);
    thread = await readOldThread(saver, threadId);
  }
  const paused = thread.chains.findLast((chain) => isPaused(chain, thread));
  const pause = paused && (await planPause(context, thread, paused));
  if (pause?.holdsThread && (await holdQueuedInput(saver, thread))) return await convertThread(context, threadId);
  const chains = thread.chains.filter((chain) => chain.some(needsConversion));
  const ranks = new Map(chains.map((chain) => [chain, rankOf(chain, thread)]));
  for (const chain of chains.sort((a, b) => ranks.get(a)! - ranks.get(b)!))
    await convertChain(context, thread, chain, chain === paused ? pause : undefined);
}

/**
 * Only the records of later chains show that one has been replaced, so it goes first. The run that holds the thread must get it back
 * before any other joins the queue.
 */
function rankOf(chain: Chain, thread: OldThread): number {
  const current = currentRecordOf(chain);
  if (isReplaced(chain, thread)) return 0;
  if (isHeld(current)) return 2;
  return isTerminal(current.state.status) || current.active ? 1 : 2;
}

function isPaused(chain: Chain, thread: OldThread): boolean {
  const current = currentRecordOf(chain);
  return hasEndedAsPause(current) && !isHeld(current) && !isReplaced(chain, thread);
}

async function convertChain(
  context: MigrationContext,
  thread: OldThread,
  chain: Chain,
  pause: Pause | undefined,
): Promise<void> {
  const { saver, ports } = context;
  const [first, current] = [chain[0]!, currentRecordOf(chain)];
  const [nowMs, replacement] = [ports.clock.wallMs(), findReplacement(chain, thread)];
  await convertResumes(context, thread, chain);
  await deleteRecords(context, thread.threadId, chain.slice(chain.indexOf(current) + 1));
  const isCleaningUp = !isTerminal(current.state.status) && (await hasBegunCleanup(saver, thread.threadId));
  let run: RunRecord = {
    ...first,
    spec: foldSpec(chain),
    state: foldState(chain, { head: thread.head, isCleaningUp, nowMs }),
  };
  if (lacksKeyPlace(run)) run = { ...run, state: addNote(run, { places: [keyPlaceOf(run), ...placesOf(run)] }, nowMs) };
  if (pause) run = { ...run, state: { ...run.state, pause: toStoredPause(pause, run.state, pause.seen) } };
  else if (run.state.status === "interrupted") run = { ...run, state: replacedState(run, replacement ?? current) };
  const spec = await moveRunDocuments(context, { chain, run, replacement });
  const state = { ...run.state, revision: first.state.revision + 1 };
  await replace(saver, first, {
    state,
    ...(differs(spec, first.spec) && { spec }),
    ...(pause && { active: pause.holdsThread }),
  });
  await deleteRecords(context, thread.threadId, chain.slice(1, chain.indexOf(current) + 1));
}

/** Most runs keep their spec, whose indexes make it expensive to rewrite. This release ignores `holdable`. */
function differs(spec: RunSpec, { holdable: _, ...stored }: OldRecord["spec"]): boolean {
  const names = Object.keys({ ...spec, ...stored }) as (keyof RunSpec)[];
  return names.some(
    (name) => spec[name] !== stored[name] && JSON.stringify(spec[name]) !== JSON.stringify(stored[name]),
  );
}

function replacedState({ spec, state }: RunRecord, replacement: OldRecord): RunState {
  const outcome = { checkpointId: state.outcome?.checkpointId ?? null, error: replacedError };
  return withEndTime({ ...state, status: "cancelled", outcome } as RunState, spec, replacement.spec.createdAtMs);
}

/** Returns the pause that the engine would have stored. */
async function planPause({ saver, ports }: MigrationContext, thread: OldThread, chain: Chain): Promise<Pause> {
  const { threadId, records, head } = thread;
  const state = foldState(chain, { head, isCleaningUp: false, nowMs: 0 });
  const record = { ...chain[0]!, spec: foldSpec(chain), state };
  const live = records.filter((each) => !isTerminal(each.state.status));
  const mailbox = new Mailbox({ saver, ports, threadId, runId: record.spec.runId });
  const planned = await unlessCorrupt(async () => {
    await mailbox.load();
    const step = (await readWaitingHead(saver, threadId)) ?? { writes: [] };
    return await buildPause({ saver, ports, record, mailbox, residency: record.spec.residency }, step);
  });
  const { claimableAs: _claimableAs, ...pause }: Pause = planned ?? {
    // The next attempt reports the damage.
    dueMs: 0,
    topics: [resumeTopic],
    scope: scopeOf(record.spec),
    seen: 0,
    holdsThread: false,
  };
  // Input was held only behind a run that blocked it, such as at a request for staff.
  const isBlocking = pause.holdsThread || thread.chains.some((each) => isHeld(each.at(-1)!));
  // Any other record decides for itself whether it may replace the pause.
  const canHold = live.every(({ spec }) => spec.kind === "input" && !spec.displaces);
  return { ...pause, holdsThread: isBlocking && canHold };
}

/** Ends the input that was queued as a worker would have, so that the paused run can take the thread. Returns whether there was any. */
async function holdQueuedInput(saver: Saver, { records }: OldThread): Promise<boolean> {
  const live = records.filter(({ state }) => !isTerminal(state.status));
  for (const record of live.sort((a, b) => Number(a.active) - Number(b.active))) {
    const { state } = record;
    const held = { status: "interrupted", revision: state.revision + 1, outcome: { checkpointId: null } } as const;
    await replace(saver, record, { state: { ...state, ...held }, active: false });
  }
  return live.length > 0;
}

/** A dead letter's cleanup had a record of its own. Returns whether one was unfinished. */
async function restartCleanups(saver: Saver, { chains, strays }: OldThread): Promise<boolean> {
  const unfinished = new Set(strays.filter(({ state }) => !isTerminal(state.status)).map(({ spec }) => spec.runId));
  const dead = chains
    .map(currentRecordOf)
    .filter(({ spec, state }) => state.status === "dead" && unfinished.has(wakeRunId(spec.runId)));
  for (const record of dead) await queueCleanup(saver, record);
  return dead.length > 0;
}

/** Queues the attempt in which a worker calls a dead letter's cleanup handler, and ends the run again. */
export async function queueCleanup(saver: Saver, record: RunRecord): Promise<void> {
  const { spec, state } = record;
  const next = { revision: state.revision + 1, attempt: state.attempt + 1, poison: spec.maxAttempts };
  await replace(saver, record, { state: { ...state, ...next, status: "queued", coordinator: anyone, outcome: null } });
}

async function hasBegunCleanup(saver: Saver, threadId: string): Promise<boolean> {
  const read = async () => {
    const head = await saver.get(threadId, "");
    return head !== undefined && hasCleanupRecord(head);
  };
  return (await unlessCorrupt(read)) === true;
}

/** Ending the active record comes last, because it passes the thread to the queued one with the lowest ticket. */
async function deleteRecords(context: MigrationContext, threadId: string, records: Chain): Promise<void> {
  const { saver, ports } = context;
  if (records.length === 0) return;
  for (const record of records.toSorted((a, b) => Number(a.active) - Number(b.active))) {
    if (record.spec.residency) await new AuditRecordStore(saver, ports).attribute(record.spec);
    if (!isTerminal(record.state.status))
      await replace(saver, record, { state: end(record, "cancelled", { checkpointId: null }) });
  }
  await deleteRecordDocuments(context, records);
  await saver.deleteRecords!(
    threadId,
    records.map(({ spec }) => spec.runId),
  );
}

/** Release 0.7 executed all runs of a key on one thread. Any of them that can still continue needs the key. */
function lacksKeyPlace(run: RunRecord): boolean {
  const { spec, state } = run;
  if (!isKeyThread(spec.threadId) || spec.kind === "update" || isPlaceholderRun(spec)) return false;
  return state.status !== "succeeded" && !placesOf(run)[0]?.isKey;
}

/** Release 0.8 kept release 0.7 off a key's thread with a placeholder run. */
function occupiesKeyThread({ spec, state }: RunRecord): boolean {
  return isKeyThread(spec.threadId) && isPlaceholderRun(spec) && !isTerminal(state.status);
}

/** Tickets are far below the positions of later runs, which are times. */
export function keyPlaceOf({ spec, ticket }: RunRecord): Place {
  return { line: keyLineId(spec.threadId), name: spec.graph.name, limit: 1, position: ticket, isKey: true };
}

export async function replace(saver: Saver, record: RunRecord, change: RunChange): Promise<void> {
  if (await saver.waits.replaceRun(record, change)) return;
  const text = `Run ${record.spec.runId} has changed during the migration. Stop every process that uses the store, and migrate again.`;
  throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "store-in-use" } });
}

/** A damaged thread must not keep its store from being upgraded. */
export async function unlessCorrupt<T>(read: () => Promise<T>): Promise<T | undefined> {
  try {
    return await read();
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "DataLoss")) return undefined;
    throw thrown;
  }
}

/**
 * Notes which runs the tasks of a run are waiting for, so that a holder which waits for that run can lend them its permit. A note is a
 * reminder for the next full minute. A coordinator deletes it then, so a crash leaves nothing behind.
 */

import type { Ports } from "../../../ports.ts";
import { zoneOf } from "../../../run/ids.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import { intersectRules } from "../../../run/residency/rule.ts";
import { ThreadRuleStore } from "../../../run/residency/thread-rule-store.ts";
import type { ResidencyRule, RunSpec } from "../../../run/run-record.ts";
import { storeOf } from "../../../run/store/document-index.ts";
import { eachDocument, putIfAbsent } from "../../../run/store/document-scans-and-updates.ts";
import type { DocumentStore } from "../../../run/store/document-store-interface.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { ChildLog } from "../children/child-log.ts";
import { decodeReminder, encodeReminder, remindersAt } from "./line-documents.ts";

const periodMs = 60_000;
const notesAtOnce = 32;

/** Returns the note's key. A task that is still waiting must repeat this several times a minute. */
export async function noteAwaitedRun(
  store: DocumentStore,
  runId: string,
  awaits: string,
  nowMs: number,
): Promise<string> {
  const note = encodeReminder({ runId, awaits }, endOfPeriodMs(nowMs), { next: () => hashJson(awaits, 12) });
  await putIfAbsent(store, note);
  return note.key;
}

/**
 * Notes a run's children for a holder that may not read its log. The holder asks for this in one search, and reads the notes in the next.
 * They therefore last for the next period too, or a search could never get through several levels of such runs.
 */
export async function noteAwaitedChildren(
  store: DocumentStore,
  runId: string,
  children: readonly string[],
  nowMs: number,
): Promise<void> {
  for (const atMs of [nowMs, nowMs + periodMs])
    for (let start = 0; start < children.length; start += notesAtOnce)
      await Promise.all(children.slice(start, start + notesAtOnce).map((id) => noteAwaitedRun(store, runId, id, atMs)));
}

/**
 * Returns the run's unfinished attached children. A child log contains inputs and results, so it returns undefined unless `isInside`
 * accepts the run's residency rule.
 */
export async function listAwaitedChildren(
  saver: Saver,
  { threadId, runId, residency }: RunSpec,
  ports: Ports,
  isInside: (rule: ResidencyRule) => boolean,
): Promise<string[] | undefined> {
  const rule = intersectRules(residency, await new ThreadRuleStore(saver, ports.ids).get(threadId));
  if (rule && !isInside(rule)) return undefined;
  const log = await ChildLog.read(saver, { threadId, runId }, ports);
  return log.state.children.filter(({ start, end }) => !start.detached && !end).map((child) => log.idOf(child));
}

/** Leaves out the runs of other zones, which have separate permits. */
export async function listAwaitedRuns(store: DocumentStore, runId: string, nowMs: number): Promise<string[]> {
  const ids: string[] = [];
  for await (const document of eachDocument(storeOf(store, runId), remindersAt(runId, endOfPeriodMs(nowMs)))) {
    const { awaits } = decodeReminder(document) as { readonly awaits?: string };
    if (awaits !== undefined && zoneOf(awaits) === zoneOf(runId)) ids.push(awaits);
  }
  return ids;
}

function endOfPeriodMs(nowMs: number): number {
  return (Math.floor(nowMs / periodMs) + 1) * periodMs;
}

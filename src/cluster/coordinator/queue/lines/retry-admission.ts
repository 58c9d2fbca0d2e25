/** Returns a retried or resumed run to its key's line. */

import { AgentmaticError } from "../../../../errors.ts";
import { deriveRunId } from "../../../../run/derived-ids/derive-run-id.ts";
import { isJustWoken } from "../../../../run/lifecycle/pause-transitions.ts";
import { keyPlaceOf } from "../../../../run/run-places.ts";
import type { RunRecord } from "../../../../run/run-record.ts";
import { putIfAbsent } from "../../../../run/store/document-scans-and-updates.ts";
import { isInLine } from "../../../../run/store/in-line.ts";
import type { WorkflowKey } from "../../../../run/workflow-key.ts";
import {
  deleteLineDocument,
  encodeEntry,
  encodeReminder,
  entryOf,
  type LineEntry,
  reminderDelayMs,
} from "../../../../storage/waits/lines/line-documents.ts";
import type { Lines } from "./lines.ts";
import { sharesKeyThread } from "./shared-key-thread.ts";

/**
 * Reopens an ended run under the rules of its key, and returns once it has its place in the key's line. `reopen` returns undefined if
 * it has changed nothing.
 *
 * @throws `ThreadBusy` if the key rejects the run.
 */
export async function reopenInKeyLine<Reopened extends RunRecord | undefined>(
  {
    lines,
    workflowKeys,
  }: { readonly lines: Lines; readonly workflowKeys: ReadonlyMap<string, WorkflowKey | undefined> },
  run: RunRecord,
  reopen: () => Promise<Reopened>,
): Promise<Reopened> {
  const enter = () =>
    withPlaceholder(lines, run, async () => {
      const reopened = await reopen();
      if (reopened) await enterKeyLine(lines, reopened);
      return reopened;
    });
  return await (rejectsBusyKey(run, workflowKeys) ? withReservedKey(lines, run, enter) : enter());
}

/** Whether the run was submitted with `whenBusy: "reject"`. The places of release 0.8 do not say so, and the workflow decides. */
export function rejectsBusyKey(run: RunRecord, keys: ReadonlyMap<string, WorkflowKey | undefined>): boolean {
  const place = keyPlaceOf(run);
  return place !== undefined && (place.rejects ?? keys.get(run.spec.graph.name)?.whenBusy === "reject");
}

export function retryOfBusyKeyError({ spec }: RunRecord): AgentmaticError {
  const text = `Cannot retry the run: the key of workflow "${spec.graph.name}" has an unfinished run, and whenBusy is "reject". Wait for that run or cancel it.`;
  return new AgentmaticError("ThreadBusy", text);
}

/**
 * Keeps the run's key free while `reopen` executes. The reservation has an ID of its own, because any process would take the key from
 * a run that is still failed. After a crash, it lapses like that of a submission.
 *
 * @throws `ThreadBusy` if the key has another unfinished run.
 */
async function withReservedKey<T>(lines: Lines, run: RunRecord, reopen: () => Promise<T>): Promise<T> {
  const { open, ports } = lines;
  const place = keyPlaceOf(run)!;
  const arrival = entryOf({ ...run.spec, runId: deriveRunId(run.spec.runId, "~retry") }, place);
  try {
    await open.enter(place.line, arrival);
    const reservedUntilMs = ports.clock.wallMs() + reminderDelayMs;
    const { holders } = await open.advance(place.line, { arrival, reservedUntilMs, suspects: "all" });
    if (!holders.has(arrival.id) && !holders.has(run.spec.runId)) throw retryOfBusyKeyError(run);
    return await reopen();
  } finally {
    const releasing = open.advance(place.line, { released: arrival.id });
    const isReleased = (await releasing.catch(() => undefined)) !== undefined;
    open.leave(place.line, arrival, !isReleased);
  }
}

/**
 * Keeps the run's place in its key's line while `enter` reopens the run and stores its entry. A crash between those two writes would
 * otherwise let a later run go first. The placeholder blocks the line, because any process would drop an ordinary entry of a run that is
 * still failed. After a crash it lapses into such an entry, which gets the key if the run has been reopened.
 */
async function withPlaceholder<T>(lines: Lines, run: RunRecord, enter: () => Promise<T>): Promise<T> {
  const { saver, ports, open, sweeper } = lines;
  const place = keyPlaceOf(run);
  if (!place || sharesKeyThread(run)) return await enter();
  const nowMs = ports.clock.wallMs();
  const blocksUntilMs = nowMs + reminderDelayMs;
  const entry = entryOf(run.spec, place, { woken: { attempt: run.state.attempt + 1, atMs: nowMs } });
  // The key sorts just after the run's next entry, so that a crashed request's placeholder does not hold up the repeated request.
  const placeholder: LineEntry = { ...entry, key: `${entry.key}-${ports.ids.next()}`, blocksUntilMs };
  const reminder = encodeReminder({ line: place.line }, blocksUntilMs, ports.ids);
  const remove = async () => {
    await deleteLineDocument(saver, placeholder.key);
    await open.advance(place.line, { looksAtEntries: true });
    await deleteLineDocument(saver, reminder.key);
  };
  await putIfAbsent(saver, reminder);
  sweeper.expect(blocksUntilMs);
  try {
    await putIfAbsent(saver, encodeEntry(placeholder));
    return await enter();
  } finally {
    // After a failure, the reminder does the rest.
    await remove().catch(() => undefined);
  }
}

/**
 * Stores the entry of a run that has just been reopened. The run passes the gate later, and maybe in another process, so without its
 * entry, the run that is retried next could take the key first.
 */
export async function enterKeyLine({ saver, open }: Lines, run: RunRecord): Promise<void> {
  const { spec, state } = run;
  const place = keyPlaceOf(run);
  if (!place || !isJustWoken(state) || isInLine(state) || sharesKeyThread(run)) return;
  const entry = entryOf(spec, place, state);
  let isUnfinished = true;
  try {
    await open.enter(place.line, entry);
    await putIfAbsent(saver, encodeEntry(entry));
    // This deletes the entry if the run has got the key meanwhile.
    await open.advance(place.line, { looksAtEntries: true });
    isUnfinished = false;
  } finally {
    open.leave(place.line, entry, isUnfinished);
  }
}

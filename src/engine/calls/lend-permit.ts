/**
 * Lends the permit of a run whose task waits for another run of its limit, as a parent does for its child. Otherwise the holders of all
 * permits could each wait for a run that needs one. The wait may be indirect, through the children and tasks of any other runs.
 */

import { AgentmaticError } from "../../errors.ts";
import { sleep } from "../../ports.ts";
import { isWithinRule } from "../../run/residency/rule.ts";
import { keyPlaceOf, limitPlaceOf } from "../../run/run-places.ts";
import { isEnding, type RunRecord } from "../../run/run-record.ts";
import { isInLine } from "../../run/store/in-line.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { listAwaitedChildren, listAwaitedRuns, noteAwaitedRun } from "../../storage/waits/lines/awaited-runs.ts";
import {
  deleteLineDocument,
  hasEntries,
  hasEntriesInZone,
  readHolders,
} from "../../storage/waits/lines/line-documents.ts";
import { requestLoan } from "../../storage/waits/lines/loan-requests.ts";
import type { RemoteWait } from "../graph/nodes/remote-wait.ts";
import { findCaller, listWaitingRuns } from "./awaiting-task.ts";
import type { RemoteRunFinder } from "./remote-run-finder.ts";
import type { TaskContext } from "./task-context.ts";

const firstCheckMs = 100;
const maxCheckMs = 5_000;
/** The search for indirect waits takes several reads, so it begins later and slows down further. */
const firstSearchMs = 3_000;
const maxSearchIntervalMs = 20_000;

/**
 * Lends the calling task's permit whenever the run needs it, until the run or the task ends. It polls, because the run may enter its
 * line only later, or again after a pause. Outside a task, it does nothing.
 *
 * @param mayHaveLimit False if the run is known to need no permit itself.
 */
export async function lendPermit(saver: Saver, runId: string, mayHaveLimit = true): Promise<void> {
  const caller = await findCaller(saver, runId);
  const find = () => saver.getRun(runId, { omitInput: true });
  if (caller) void keepLending(saver, find, caller, mayHaveLimit ? firstCheckMs : firstSearchMs);
}

/** Like `lendPermit`, for a run that may be in another store, or not be stored yet. It also stops when the wait does. */
export function lendPermitToRemoteRun(caller: TaskContext, wait: RemoteWait, finder: RemoteRunFinder): void {
  void keepLending(caller.host!.saver, () => finder.find(), caller, firstCheckMs, wait);
}

async function keepLending(
  saver: Saver,
  findAwaited: () => Promise<RunRecord | undefined>,
  caller: TaskContext,
  firstDelayMs: number,
  remote?: RemoteWait,
): Promise<void> {
  const { clock, timers } = caller.ports;
  const after = (delayMs: number, run: () => void) => timers.after(delayMs, run, { keepAlive: false });
  const noteKeys = new Set<string>();
  let isSameRun = remote === undefined;
  let [waitedMs, nextSearchMs] = [0, firstSearchMs];
  for (let delayMs = firstDelayMs; ; delayMs = Math.min(2 * delayMs, maxCheckMs)) {
    await sleep({ after }, delayMs);
    waitedMs += delayMs;
    if (caller.isOver || remote?.isOver()) break;
    try {
      const awaited = await findAwaited();
      if (!awaited && remote) continue;
      if (!awaited || isEnding(awaited.state.status)) break;
      isSameRun ||= await remote!.isSameRun(awaited.spec);
      if (!isSameRun) break;
      await lendIfBlocked(saver, awaited, caller);
      // With only a checkpointer there are no lines, and nothing would delete a note after a crash.
      if (waitedMs < nextSearchMs || !caller.host!.plans) continue;
      nextSearchMs = waitedMs + Math.min(waitedMs, maxSearchIntervalMs);
      const { runId } = awaited.spec;
      if (!(await hasEntriesInZone(saver, runId))) continue;
      noteKeys.add(await noteAwaitedRun(saver, caller.runId, runId, clock.wallMs()));
      if (await holdsWantedPermit(saver, caller))
        await lendThrough(saver, awaited, caller, new Set([caller.runId, runId]));
    } catch (thrown) {
      // The task's own wait reports a lasting failure of the store.
      if (!AgentmaticError.from(thrown).retryable) break;
    }
  }
  await Promise.allSettled([...noteKeys].map((key) => deleteLineDocument(saver, key)));
}

async function lendIfBlocked(saver: Saver, awaited: RunRecord, caller: TaskContext): Promise<void> {
  if (!isInLine(awaited.state)) return;
  // A run that waits for its key cannot start before the key's holder has had a permit.
  const [keyHolder] = await readKeyHolders(saver, awaited);
  const blocked = keyHolder === undefined ? awaited : await readUnfinishedRun(saver, keyHolder);
  const place = blocked && isInLine(blocked.state) && limitPlaceOf(blocked);
  if (!place) return;
  const holders = await readHolders(saver, place.line);
  if (holders.includes(blocked.spec.runId)) return;
  const canLend = (id: string) => holders.includes(id) && !place.ancestors?.includes(id);
  if ((await listWaitingRuns(caller)).some(canLend)) await requestLoan(saver, blocked.spec, caller.runId);
}

/** Whether some run waits in the line of a limit that the caller or one of its waiting ancestors has. */
async function holdsWantedPermit(saver: Saver, caller: TaskContext): Promise<boolean> {
  for (const id of await listWaitingRuns(caller)) {
    const run = await saver.getRun(id, { omitInput: true });
    const place = run && limitPlaceOf(run);
    if (place && (await hasEntries(saver, place.line))) return true;
  }
  return false;
}

/** Lends the caller's permit to every run that needs it and that `run` waits for, however indirectly. */
async function lendThrough(saver: Saver, run: RunRecord, caller: TaskContext, visited: Set<string>): Promise<void> {
  for (const id of await listRunsAhead(saver, run, caller)) {
    if (visited.has(id)) continue;
    visited.add(id);
    const next = await readUnfinishedRun(saver, id);
    if (!next) continue;
    await lendIfBlocked(saver, next, caller);
    await lendThrough(saver, next, caller, visited);
  }
}

/** Returns the runs that `run` waits for: the holder of its key, or its attached children and the runs that its tasks await. */
async function listRunsAhead(saver: Saver, run: RunRecord, caller: TaskContext): Promise<string[]> {
  const { host, ports } = caller;
  const isWaitingInLine = isInLine(run.state);
  const ahead = isWaitingInLine
    ? await readKeyHolders(saver, run)
    : await listAwaitedRuns(saver, run.spec.runId, ports.clock.wallMs());
  // Only the caller's own rule shows where this process is.
  const children = await listAwaitedChildren(saver, run.spec, ports, (rule) => isWithinRule(host!.residency, rule));
  // A coordinator inside the run's rule then notes the children, and a later search finds them among the awaited runs.
  if (!children && !isWaitingInLine) await requestLoan(saver, run.spec, caller.runId);
  return [...ahead, ...(children ?? [])];
}

async function readKeyHolders(saver: Saver, run: RunRecord): Promise<readonly string[]> {
  const key = keyPlaceOf(run);
  return key ? await readHolders(saver, key.line) : [];
}

async function readUnfinishedRun(saver: Saver, runId: string): Promise<RunRecord | undefined> {
  const run = await saver.getRun(runId, { omitInput: true });
  return run && !isEnding(run.state.status) ? run : undefined;
}

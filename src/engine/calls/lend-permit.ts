/**
 * Lends the permit of a run whose task waits for another run of its limit, as a parent does for its child. Otherwise the holders of all
 * permits could each wait for a run that needs one.
 */

import { AgentmaticError } from "../../errors.ts";
import { sleep } from "../../ports.ts";
import { limitPlaceOf, placesOf } from "../../run/run-places.ts";
import { isEnding, type RunRecord } from "../../run/run-record.ts";
import { isInLine } from "../../run/store/in-line.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { readHolders } from "../../storage/waits/lines/line-documents.ts";
import { requestLoan } from "../../storage/waits/lines/loan-requests.ts";
import { findCaller, listWaitingRuns } from "./awaiting-task.ts";
import type { TaskContext } from "./task-context.ts";

const firstCheckMs = 100;
const maxCheckMs = 5_000;

/**
 * Lends the calling task's permit whenever the run needs it, until the run or the task ends. It polls, because the run may enter its
 * line only later, or again after a pause. Outside a task, it does nothing.
 */
export async function lendPermit(saver: Saver, runId: string): Promise<void> {
  const caller = await findCaller(saver, runId);
  if (caller) void keepLending(saver, runId, caller);
}

async function keepLending(saver: Saver, runId: string, caller: TaskContext): Promise<void> {
  const after = (delayMs: number, run: () => void) => caller.ports.timers.after(delayMs, run, { keepAlive: false });
  for (let delayMs = firstCheckMs; ; delayMs = Math.min(2 * delayMs, maxCheckMs)) {
    await sleep({ after }, delayMs);
    if (caller.isOver) return;
    try {
      const awaited = await readUnfinishedRun(saver, runId);
      if (!awaited) return;
      await lendIfBlocked(saver, awaited, caller);
    } catch (thrown) {
      // The task's own wait reports a lasting failure of the store.
      if (!AgentmaticError.from(thrown).retryable) return;
    }
  }
}

async function lendIfBlocked(saver: Saver, awaited: RunRecord, caller: TaskContext): Promise<void> {
  if (!isInLine(awaited.state)) return;
  // A run that waits for its key cannot start before the key's holder has had a permit.
  const key = placesOf(awaited).find(({ isKey }) => isKey);
  const [keyHolder] = key ? await readHolders(saver, key.line) : [];
  const blocked = keyHolder === undefined ? awaited : await readUnfinishedRun(saver, keyHolder);
  const place = blocked && isInLine(blocked.state) && limitPlaceOf(blocked);
  if (!place) return;
  const holders = await readHolders(saver, place.line);
  if (holders.includes(blocked.spec.runId)) return;
  const canLend = (id: string) => holders.includes(id) && !place.ancestors?.includes(id);
  if ((await listWaitingRuns(caller)).some(canLend)) await requestLoan(saver, blocked.spec, caller.runId);
}

async function readUnfinishedRun(saver: Saver, runId: string): Promise<RunRecord | undefined> {
  const run = await saver.getRun(runId, { omitInput: true });
  return run && !isEnding(run.state.status) ? run : undefined;
}

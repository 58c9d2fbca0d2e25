/** Makes the Stop and Regenerate buttons of `useStream` work with the text that a cancelled run keeps. */
import { sleep } from "../../../ports.ts";
import type { ThreadState } from "../../../run/api/runs-api.ts";
import type { ThreadView } from "../../../run/api/thread-search-and-store-api.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import type { JsonObject } from "../../../run/request/json-types.ts";
import { isTerminal } from "../../../run/run-record.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound } from "../request/api-errors.ts";
import { isMessagesMode } from "../request/stream-modes.ts";
import { detailsOf } from "../runs/run-views.ts";

/** The key in `checkpoint_map` that names the checkpoint from which a run without input starts. */
export const regenerateKey = "__regenerate__";

/** How far a read may be ahead of the cancellation that was sent with it, possibly to another replica. */
const cancelGraceMs = 150;
const maxChecks = 20;

/** `stop()` cancels the run and at once replaces what it shows with the thread's state, which must then have the text. */
export async function waitForStoppedText(call: ApiCall, { threadId, status }: ThreadView): Promise<void> {
  if (status !== "busy" || !call.keepStoppedText) return;
  const [running] = (await call.data.searchRuns({ threadId, statuses: ["running"], limit: 1 })).runs;
  if (!running || !detailsOf(running).streamModes?.some(isMessagesMode)) return;
  for (let checks = 0; checks < maxChecks; checks++) {
    await sleep(call.ports.timers, cancelGraceMs);
    const run = await call.runs.get(running.runId).catch(ignoreNotFound);
    if (!run?.cancelRequested || isTerminal(run.status)) return;
  }
}

/**
 * Clients regenerate a message from the parent of the state that first shows it. A native graph's stopped text shares its
 * state with the question, so these fields of `parent_checkpoint` point such a run back to that state.
 */
export function regenerateFields({ values, next, checkpointId }: ThreadState): JsonObject {
  const last = isObject(values) && Array.isArray(values.messages) && values.messages.at(-1);
  return next.length > 0 && isObject(last) && last.stopped ? { checkpoint_map: { [regenerateKey]: checkpointId } } : {};
}

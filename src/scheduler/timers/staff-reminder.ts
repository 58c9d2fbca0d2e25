/**
 * Returns a chat's open requests for staff to the Inbox after a later turn has failed or was stopped. The chat handler does that at
 * once. In case it has died, or the turn came from outside the chat, the turn also stores a timer before its first commit takes the
 * requests out of the Inbox.
 */
import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { isStaffApproval } from "../../run/chat/approval-request.ts";
import { reminderRunId } from "../../run/derived-ids/derive-run-id.ts";
import { currentGraph, isTerminal, type RunRecord } from "../../run/run-record.ts";
import type { BoundRequest } from "../../run/runner-interface.ts";
import { type BackoffTask, storeNextTimer } from "../../run/store/backoff-timer.ts";
import { encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import { pendingInterrupts } from "../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { decodeSettings, inheritOptions } from "../../storage/waits/resumes/inherit-options.ts";
import { readCurrentRun } from "../../storage/waits/thread-runs/read-current-run.ts";

/** Acts on a turn's due timer, and stores the next one if the turn has not ended. */
export async function fireStaffReminder(
  { saver, ports }: { readonly saver: Saver; readonly ports: Ports },
  turn: RunRecord,
  task: BackoffTask,
  start: (request: BoundRequest) => Promise<unknown>,
): Promise<void> {
  if (!(await remindStaffAfter(saver, turn, start))) await storeNextTimer(saver, turn.spec, task, ports.clock.wallMs());
}

/** Resolves with false while the turn may still be cut off. A reminder that finds no open request under its claim does nothing. */
async function remindStaffAfter(
  saver: Saver,
  turn: RunRecord,
  start: (request: BoundRequest) => Promise<unknown>,
): Promise<boolean> {
  const { threadId } = turn.spec;
  const current = await readCurrentRun(saver, threadId);
  if (!current) return true;
  const { status } = current.state;
  if (!isTerminal(status)) return false;
  // A later turn has its own timer.
  if (status === "succeeded" || current.spec.runId !== turn.spec.runId) return true;
  if (status === "interrupted") {
    const head = await saver.get(threadId, "");
    return !head || pendingInterrupts(head).some(isStaffApproval);
  }
  await start(buildReminderRequest(current)).catch((thrown: unknown) => {
    // A chat handler has started the reminder, with its own options.
    if (!AgentmaticError.is(thrown, "AlreadyExists")) throw thrown;
  });
  return true;
}

/** A request moves only to a run with the same owner and residency rule. */
function buildReminderRequest(run: RunRecord): BoundRequest {
  const { runId, threadId, residency } = run.spec;
  const { webhook: _webhook, context, ...options } = inheritOptions(run.spec, "retry");
  return {
    ...options,
    runId: reminderRunId(runId),
    threadId,
    graph: currentGraph(run),
    kind: "input",
    input: encodeValue({ messages: [] }),
    settings: encodeValue({ ...decodeSettings(options), chat: true }, "settings"),
    context: { ...context, ...(residency && { residency }) },
    events: [],
    whenBusy: "hold",
  };
}

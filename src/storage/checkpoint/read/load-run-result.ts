/** Loads a finished run's result from the store, for callers that did not receive its end event. */

import { AgentmaticError } from "../../../errors.ts";
import type { RunState } from "../../../run/run-record.ts";
import type { RunEnd } from "../../../run/worker-protocol-types.ts";
import { encodeOutcome } from "../codec/event-payload.ts";
import { decodeBody, selectOutputValues } from "../format/checkpoint-body.ts";
import { decodeChannelValues } from "../format/decode-channel-values.ts";
import { pendingInterrupts } from "../format/decode-stored-interrupts.ts";
import { isPublished, publishedOutput, readPendingState } from "../format/hosted-graph-checkpoint-copy.ts";
import type { Saver, StoredCheckpoint } from "../saver.ts";

/** Throws `Unavailable` if a failover has lost the run's end since `state` was read. The caller must read the record again. */
export async function loadRunResult(saver: Saver, runId: string, threadId: string, state: RunState): Promise<RunEnd> {
  const checkpointId = state.outcome?.checkpointId ?? null;
  const stored = checkpointId === null ? undefined : await saver.get(threadId, "", checkpointId);
  const interrupts = stored && state.status === "interrupted" ? pendingInterrupts(stored) : [];
  // Pruning and later runs have the same effect, but leave the record as it is.
  const isIncomplete =
    checkpointId !== null && (!stored || (state.status === "interrupted" && interrupts.length === 0));
  if (isIncomplete && (await saver.getRun(runId))?.state.status !== state.status)
    throw new AgentmaticError(
      "Unavailable",
      `Run ${runId} changed in the store while its result was being read. Try again.`,
    );
  const values = stored ? decodeOutput(stored) : {};
  const live = { values, interrupts };
  const bytes = encodeOutcome(live);
  return {
    type: "end",
    runId,
    attempt: state.attempt,
    epoch: stored?.checkpoint.epoch ?? 0,
    status: state.status,
    checkpointId,
    ...(state.outcome?.error ? { error: state.outcome.error } : {}),
    ...(bytes.values ? bytes : { live }),
  };
}

export function decodeOutput(stored: StoredCheckpoint): Readonly<Record<string, unknown>> {
  const { checkpoint } = stored;
  if (isPublished(checkpoint)) return publishedOutput(decodeChannelValues(checkpoint), readPendingState(stored));
  return selectOutputValues(decodeBody(checkpoint), decodeChannelValues(checkpoint));
}

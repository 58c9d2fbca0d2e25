/** Loads a finished run's result from the store, for callers that did not receive its end event. */

import type { RunState } from "../run/record.ts";
import type { RunEnd } from "../run/worker-protocol-types.ts";
import { decodeBody, selectOutputValues } from "./checkpoint-body.ts";
import { encodeOutcome } from "./codec/event-payload.ts";
import { decodeValue } from "./codec/state-codec.ts";
import { applyListDeltas, decodeListDelta } from "./deltas/list-deltas.ts";
import { isPublished, publishedOutput, readPendingState } from "./langgraph/hosted-graph-checkpoint-copy.ts";
import { pendingInterrupts } from "./read-interrupts-and-resumes.ts";
import type { Checkpoint, Saver, StoredCheckpoint } from "./saver.ts";

export async function loadRunResult(saver: Saver, runId: string, threadId: string, state: RunState): Promise<RunEnd> {
  const checkpointId = state.outcome?.checkpointId ?? null;
  const stored = checkpointId === null ? undefined : await saver.get(threadId, "", checkpointId);
  const interrupts = stored && state.status === "interrupted" ? pendingInterrupts(stored) : [];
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

function decodeOutput(stored: StoredCheckpoint): Readonly<Record<string, unknown>> {
  const { checkpoint } = stored;
  if (isPublished(checkpoint)) return publishedOutput(decodeValues(checkpoint), readPendingState(stored));
  return selectOutputValues(decodeBody(checkpoint), decodeValues(checkpoint));
}

/** Decodes all channel values of a checkpoint. */
export function decodeValues(checkpoint: Pick<Checkpoint, "values" | "pieces">): Record<string, unknown> {
  const { values, pieces: encodedDeltas } = checkpoint;
  return Object.fromEntries(
    Object.entries(values).map(([name, bytes]) => [
      name,
      decodeChannel(bytes, Object.hasOwn(encodedDeltas, name) ? encodedDeltas[name]! : []),
    ]),
  );
}

/** Decodes a channel's full value and applies its deltas. Throws `DataLoss` for corrupt data. */
export function decodeChannel(full: Uint8Array, encodedDeltas: readonly Uint8Array[]): unknown {
  return applyListDeltas(decodeValue(full), encodedDeltas.map(decodeListDelta));
}

/** Copies a run's usage by model to its record before each pause and end, so that statistics need not read checkpoints. */

import type { Ports } from "../../ports.ts";
import { addNote } from "../../run/lifecycle/state-transitions.ts";
import { decodeModelUsage, encodeModelUsage, type ModelUsage, sumByModel } from "../../run/model-usage.ts";
import { isRepeatedAttempt, noteOf, type RunRecord } from "../../run/run-record.ts";
import type { Claim, Saver } from "../../storage/checkpoint/saver.ts";
import { readUsageByModel } from "../../storage/model-calls/read-usage.ts";
import { callStore } from "./infrastructure-error.ts";

interface NoteTarget {
  readonly saver: Saver;
  readonly claim: Claim;
  readonly ports: Ports;
}

/** Returns undefined, without a request, if there can be nothing new. Never rejects, because statistics are not worth failing a run. */
export function noteModelUsage(
  { saver, claim: { record }, ports }: NoteTarget,
  ofAttempt: readonly ModelUsage[],
): Promise<void> | undefined {
  const { attempt } = record.state;
  const { modelUsage, modelUsageAttempt = 0, reopened } = noteOf(record.state);
  // An attempt that was handed off has noted nothing. A coordinator may have ended the run after it, before a retry.
  const mayHaveGap = isRepeatedAttempt(record.state) || reopened?.attempt === attempt;
  if (ofAttempt.length === 0 && !mayHaveGap) return undefined;
  const write = async () => {
    const range = { firstAttempt: modelUsageAttempt + 1, lastAttempt: attempt - 1 };
    const added = [...(mayHaveGap ? await readUsageByModel(saver, record, range) : []), ...ofAttempt];
    if (added.length === 0) return;
    const total = sumByModel([...decodeModelUsage(modelUsage), ...added]);
    const note = { modelUsage: encodeModelUsage(total), modelUsageAttempt: attempt };
    // If another attempt has taken over, the commit that follows is fenced out.
    for (let run: RunRecord | undefined = record; run?.state.attempt === attempt && run.state.status === "running"; ) {
      if (await saver.waits.replaceRun(run, { state: addNote(run, note, ports.clock.wallMs()) })) return;
      run = await saver.getRun(record.spec.runId, { omitInput: true });
    }
  };
  return callStore(ports, write).catch(() => undefined);
}

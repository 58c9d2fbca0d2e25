/** The run that begins a thread with the state of another's checkpoint. */
import { forkable } from "../checkpoint/beside.ts";
import { decodeValue, encodeValue } from "../checkpoint/codec.ts";
import type { Coordinator } from "../coordinator/coordinator.ts";
import type { Edit } from "../engine/edit.ts";
import { AgentmaticError } from "../errors.ts";
import type { RunRecord, RunSpec } from "../run/record.ts";
import type { BoundRequest } from "../run/runner.ts";
import type { ForkRequest, NewRunOptions } from "../run/service.ts";
import { carried, type Under } from "./bound.ts";

interface NewFork {
  readonly options: NewRunOptions;
  /** The run that made the checkpoint: its graph is the new thread's. */
  readonly left: RunRecord;
  readonly what: Pick<BoundRequest, "threadId" | "kind" | "input" | "within">;
}

/**
 * `known` where the same was asked before, as by whoever lost the answer: the source may have gone on since. Throws `NotFound`,
 * `FailedPrecondition`, `ResidencyViolation`.
 */
export async function forkOf(
  { saver, binder }: Coordinator,
  request: ForkRequest,
  madeId: string,
  under: Under,
): Promise<NewFork | { readonly known: RunRecord }> {
  const { threadId, checkpointId } = request;
  const residency = await binder.checkThread(threadId);
  // Named after the thread: whose ids begin with a name of his own finds it among his.
  const runId = `${madeId}~fork`;
  const known = await saver.getRun(runId);
  if (known?.spec.threadId === madeId && answers(known.spec, request)) return { known };
  const stored = await forkable(saver, threadId, checkpointId);
  const { runId: madeBy, checkpointId: from } = stored.checkpoint;
  const left = await saver.getRun(madeBy);
  if (!left) throw new AgentmaticError("FailedPrecondition", `run ${madeBy}, which made it, was deleted`);
  const input = encodeValue({ kind: "copy", threadId, checkpointId: from } satisfies Edit);
  const { context, within } = carried({ caller: left.spec.caller ?? "" }, residency, under);
  return {
    options: { runId, whenBusy: "reject", ...(context ? { context } : {}) },
    left,
    what: { threadId: madeId, kind: "update", input, ...(within ? { within } : {}) },
  };
}

function answers({ kind, input }: RunSpec, { threadId, checkpointId }: ForkRequest): boolean {
  const edit = kind === "update" ? (decodeValue(input) as Edit | null) : null;
  if (edit?.kind !== "copy" || edit.threadId !== threadId) return false;
  return checkpointId === undefined || checkpointId === edit.checkpointId;
}

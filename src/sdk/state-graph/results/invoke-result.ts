/** Converts a completed or interrupted run into the result of `invoke`. */

import type { runEphemeral } from "../../../engine/driver/ephemeral-run.ts";
import { INTERRUPT, type Plan } from "../../../engine/graph/execution-plan.ts";
import type { ChannelSpec, StateOf } from "../../../engine/graph/state/channels.ts";
import type { Values } from "../../../engine/state/apply-channel-writes.ts";
import { selectOutput, visibleOutput } from "../../../engine/state/select-graph-output.ts";
import { AgentmaticError } from "../../../errors.ts";
import { describeLocation } from "../../../run/errors/error-location.ts";
import { fromRunErrorValue } from "../../../run/errors/serialize-error-cause.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import type { LiveEnd, RunEnd } from "../../../run/worker-protocol-types.ts";
import { decodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { type OpenInterrupt, toOpenInterrupt } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { InvokeConfig } from "../config/invoke-config.ts";

/** The graph's output. If the run was interrupted, `__interrupt__` lists the pending interrupts. */
export type Result<S extends ChannelSpec, Output = StateOf<S>> = Output & {
  readonly __interrupt__?: readonly OpenInterrupt[];
};

export type InvokeOutcome = Awaited<ReturnType<typeof runEphemeral>>;

/** Whether a result comes from a run that paused at an interrupt or breakpoint. */
export function isInterrupted(result: unknown): result is { readonly __interrupt__: readonly OpenInterrupt[] } {
  return isObject(result) && Array.isArray(result[INTERRUPT]);
}

/** Returns `end` if the run succeeded or was interrupted, and otherwise throws the run's error. */
export function throwIfFailed(end: RunEnd): RunEnd {
  const { status, error } = end;
  if (status === "succeeded" || status === "interrupted") return end;
  throw error
    ? fromRunErrorValue(error, end.liveCause)
    : new AgentmaticError("Internal", `The run ended with status "${status}" but recorded no error`);
}

export function decodeRunResult<S extends ChannelSpec, Output = StateOf<S>>(
  plan: Plan,
  end: RunEnd,
): Result<S, Output> {
  const { status, values: bytes, interrupts, live } = throwIfFailed(end);
  if (live) return toInvokeResult(plan, { status: status as InvokeOutcome["status"], ...live });
  if (!bytes && !end.outputOmitted) {
    const text = `Run ${end.runId} ended with status "${status}", but its state is too large to send and exists only in the worker's memory. Give the workers a shared store.`;
    throw new AgentmaticError("ResourceExhausted", text, { details: { reason: "no-shared-store" } });
  }
  // A result loaded from the store has every channel, so it must be narrowed to the output channels.
  const values = bytes ? (decodeValue(bytes) as Values) : {};
  if (status !== "interrupted") return visibleOutput(plan, values) as Result<S, Output>;
  return interruptedResult(plan, values, (interrupts ? decodeValue(interrupts) : []) as OpenInterrupt[]);
}

export function toInvokeResult<S extends ChannelSpec, Output = StateOf<S>>(
  plan: Plan,
  { status, values, interrupts }: Pick<InvokeOutcome, "status" | "values"> & Pick<LiveEnd, "interrupts">,
): Result<S, Output> {
  if (status === "succeeded") return visibleOutput(plan, values) as Result<S, Output>;
  return interruptedResult(plan, values, interrupts.map(toOpenInterrupt));
}

/**
 * Throws `Unavailable` if a drain paused the run. A result with pending interrupts already shows that the run is
 * unfinished.
 */
export function checkDrained(plan: Plan, { control }: InvokeConfig, result: unknown): void {
  if (!control?.drained || (isInterrupted(result) && result[INTERRUPT].length > 0)) return;
  const text = `${describeLocation(plan)}: the run was drained (${control.drainReason}); call invoke(null, config) to continue its thread`;
  throw new AgentmaticError("Unavailable", text, { details: { graph: plan.name } });
}

/** Builds the result of an interrupted run. An interrupted entrypoint has no return value yet. */
function interruptedResult<S extends ChannelSpec, Output>(
  plan: Plan,
  values: Values,
  interrupts: readonly OpenInterrupt[],
): Result<S, Output> {
  const output = plan.functional ? {} : selectOutput(plan, values);
  return { ...output, [INTERRUPT]: interrupts } as unknown as Result<S, Output>;
}

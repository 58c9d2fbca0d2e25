/** Runs the function of a task in such a way that it can outlive a pause of its run. See `LingeringTasks`. */
import { AgentmaticError } from "../../../errors.ts";
import type { TaskOutcome } from "../../../storage/waits/messages/stored-messages.ts";
import { GraphInterrupt } from "../../graph/nodes/node-context.ts";
import { encodeResult } from "../../records/calls/encode-result.ts";
import { decodeFailure, encodeFailure } from "../../records/calls/failure-tracker.ts";
import type { Call } from "../../replay/call.ts";
import { isControlFlowException } from "../../scope/control-flow-exceptions.ts";
import { decodeCall } from "../../scope/step-calls.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";

/** Waits for the outcome of a task that lingers from an earlier attempt of the run. Returns undefined if it has none, and must run again. */
export async function followLingering(
  call: Call,
  attempt: TaskAttempt,
): Promise<{ readonly result: unknown } | undefined> {
  const { waits, cancellation } = attempt.options.scope;
  call.lingering = { attempt, isElsewhere: true, leave: () => attempt.abandon() };
  const outcome = await waits!.lingering.follow(attempt).catch((thrown: unknown) => cancellation.root.stop(thrown));
  call.lingering = undefined;
  if (attempt.isOver) throw new GraphInterrupt([]);
  if (!outcome) return undefined;
  if ("result" in outcome) return decodeCall(outcome.result);
  throw decodeFailure(outcome.failure)!.thrown;
}

/** Settles like `executing`, unless the run has paused without it. It then throws the pause, so that a limiter gets its slot back. */
export async function awaitOrLinger(call: Call, attempt: TaskAttempt, executing: Promise<unknown>): Promise<unknown> {
  let hasLeft = false;
  const leave = async () => {
    hasLeft = true;
    // The signal is created on first use, and would be born aborted after the attempt has ended.
    const { signal } = attempt;
    attempt.root.timeout?.followAfterEnd?.();
    const { name } = call.request;
    const ending = executing
      .then((result): TaskOutcome => ({ result: encodeResult({ name, result }).data }))
      .catch((thrown: unknown) => {
        const isCutOff = isControlFlowException(thrown) || AgentmaticError.is(thrown, "Cancelled");
        return isCutOff ? undefined : { failure: encodeFailure({ name, thrown }) };
      })
      // A function whose own calls were refused may have returned a fallback.
      .then((outcome) => (signal.aborted || attempt.callCount > 0 || attempt.hasLostCall ? undefined : outcome));
    await Promise.all([attempt.abandon(), attempt.options.scope.waits!.lingering.add(attempt, ending)]);
  };
  call.lingering = { attempt, isElsewhere: false, leave };
  try {
    const result = await executing;
    if (!hasLeft) return result;
  } catch (thrown) {
    if (!hasLeft) throw thrown;
  } finally {
    call.lingering = undefined;
  }
  throw new GraphInterrupt([]);
}

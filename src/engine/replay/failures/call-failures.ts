/** Distinguishes the failures of calls from the exceptions with which the engine stops them. */
import type { AgentmaticError } from "../../../errors.ts";
import { isControlFlowException, isHaltingRefusal, isReplayRefusal } from "../../scope/control-flow-exceptions.ts";

/** Whether `thrown` is a call's own failure, as opposed to control flow or a replay refusal. */
export function isFailure(thrown: unknown): boolean {
  return !isControlFlowException(thrown) && !isRefusal(thrown);
}

/** The refusal of a child run is an ordinary failure for its parent, unless other code can continue the child. */
export function isRefusal(thrown: unknown): boolean {
  if (isHaltingRefusal(thrown)) return true;
  return isReplayRefusal(thrown) && (thrown as AgentmaticError).details.childRunId === undefined;
}

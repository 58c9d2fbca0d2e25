/** Implements `ctx.continueAsNew`. A workflow is a graph of one node, and its next round is that node's next superstep. */
import { AgentmaticError } from "../../../errors.ts";
import { Command } from "../command.ts";
import { START } from "../execution-plan.ts";

/** The part of a workflow's context that starts a new round. It is separate, so that mocks of `NodeRunContext` need not implement it. */
export interface RoundContext<Input = unknown> {
  /**
   * Ends this round, and runs the function again with `input` and no stored calls, so that a long loop does not replay its past.
   * The run keeps its handle, owner, residency, progress and pending signals. Return the result; the call does not throw.
   *
   * @throws `FailedPrecondition` if it is called in a task or twice, or if the function returns something else.
   * @example
   * ```ts
   * await ctx.sleep(86_400_000, { id: "next day" });
   * return ctx.continueAsNew({ cursor });
   * ```
   */
  continueAsNew(input: Input): Promise<never>;
}

/** The next round's input, by the context of the execution that has asked for it. */
const nextInputs: WeakMap<object, unknown> = new WeakMap();

const usage = "write `return ctx.continueAsNew(input)`";

export function requestNextRound(context: object, input: unknown, isWorkflowFunction: boolean): void {
  // A replay skips the function of a finished task, and would lose its request.
  if (!isWorkflowFunction) throw misuse("can be called only by the function of a workflow(), outside its tasks");
  if (nextInputs.has(context)) throw misuse(`was called twice; ${usage}`);
  nextInputs.set(context, input);
}

/** Returns the command that schedules `node` again, if the function that has returned `returned` asked for a new round. */
export function toNextRound(context: object, node: string, returned: unknown): Command | undefined {
  if (!nextInputs.has(context)) return undefined;
  if (returned !== undefined) throw misuse(`was followed by another result; ${usage}`);
  return new Command({ update: { [START]: nextInputs.get(context) }, goto: node });
}

function misuse(text: string): AgentmaticError {
  return new AgentmaticError("FailedPrecondition", `continueAsNew() ${text}.`, { details: { reason: "next-round" } });
}

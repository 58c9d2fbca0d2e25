/**
 * A run stores its raw input, and its worker parses it again, so that a transform applies once and a new default applies too. An
 * asynchronous schema may ask a service and answer differently later, so the run keeps the answer that it was accepted with.
 */
import { stringifyTagged } from "../../storage/checkpoint/codec/state-codec.ts";
import { type Plan, START } from "../graph/execution-plan.ts";
import { isThenable, parseWithSchema } from "../graph/standard-schema.ts";
import type { TaskResult } from "./task-result.ts";
import { inputToUpdates, validateInput } from "./validate-updates.ts";

/** Stored with the settings of a run. It is not among those that a request to the runs API may set. */
export interface AcceptedInput {
  /** Holds the output of the workflow's asynchronous schema, or nothing if that equals the input. */
  readonly acceptedInput?: readonly [output?: unknown];
}

/** Validates the input of a workflow that is being submitted. Throws `InvalidArgument`. */
export async function acceptInput(plan: Plan, input: unknown): Promise<AcceptedInput> {
  const schema = plan.channels.get(START)?.schema;
  const parsing = schema && parseWithSchema(schema, input, "input");
  if (!isThenable(parsing)) return {};
  const output = await parsing;
  return { acceptedInput: stringifyTagged([output], "input") === stringifyTagged([input], "input") ? [] : [output] };
}

/** Returns the updates for a root graph's input. Throws `InvalidArgument`. */
export function readRunInput(
  plan: Plan,
  input: unknown,
  settings: object,
): TaskResult["updates"] | Promise<TaskResult["updates"]> {
  const { acceptedInput } = settings as AcceptedInput;
  if (!acceptedInput || !plan.functional) return validateInput(plan, inputToUpdates(plan, input));
  return [[START, acceptedInput.length > 0 ? acceptedInput[0] : input]];
}

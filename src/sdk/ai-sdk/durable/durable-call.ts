import type { NodeContext } from "../../../engine/graph/nodes/node-context.ts";
import { checkNames, invalid } from "../../../errors.ts";
import { checkModelOptions, type DurableModelOptions, modelOptionNames } from "./check-settings.ts";
import { recordDirectCall } from "./recording/record-direct-call.ts";

/** Options for `durableCall`. */
export interface DurableCallOptions extends DurableModelOptions {
  /** Identifies the call in every replay. It must be unique in the node or enclosing task. */
  id: string;
}

/**
 * Makes a direct `generateText` or `streamText` call durable inside an entrypoint or node. Pass the call's settings through
 * `wrap`, and read its result before `call` returns. After a crash or a pause, the call runs again over its stored model
 * responses and tool results.
 *
 * @throws The pause of a tool, `BudgetExceeded` and `ResidencyViolation`, which the SDK would otherwise show to the model.
 * @example
 * ```ts
 * const text = await durableCall(ctx, { id: "answer" }, (wrap) => streamText(wrap({ model, tools, prompt })).text);
 * ```
 */
export async function durableCall<Result>(
  context: NodeContext,
  options: DurableCallOptions,
  call: (wrap: <Settings extends object>(settings: Settings) => Settings) => Result,
): Promise<Awaited<Result>> {
  if (typeof context?.task !== "function") throw invalid("ctx", "must be the context of a workflow or node");
  if (typeof options?.id !== "string" || options.id === "") throw invalid("id", "must be a non-empty string");
  checkNames("", options, { ...modelOptionNames, id: true });
  checkModelOptions(options);
  return await recordDirectCall(context, options, call);
}

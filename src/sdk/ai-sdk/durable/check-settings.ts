/** Rejects the AI SDK settings that cannot be durable, and validates the options that we add. */
import type { LanguageModelV4 } from "@ai-sdk/provider";
import type { Budget } from "../../../engine/graph/nodes/node-context.ts";
import { AgentmaticError, invalid, type OptionNames } from "../../../errors.ts";
import { checkPrice, type Price } from "../../../run/model-price.ts";
import { checkRegionName } from "../../agent/tools/tool.ts";
import { checkBudgetOption } from "../../agent/usage/budget.ts";
import type { Fields } from "./fields.ts";

/** A value for the agent's own model, or a function that returns one for each model that a step selects. */
export type PerModel<Value> = Value | ((model: Pick<LanguageModelV4, "provider" | "modelId">) => Value | undefined);

/** What the AI SDK's settings do not say about their models. */
export interface DurableModelOptions {
  /** The region that hosts the model. Default: the region of its host in the host table. */
  llmRegion?: PerModel<string>;
  /** The model's token prices. Required for a cost budget. */
  price?: PerModel<Price>;
  /** Fails a run with `BudgetExceeded` before a model call that would exceed it. A per-run `budget` overrides it. */
  budget?: Budget;
}

export const modelOptionNames: OptionNames<DurableModelOptions> = { llmRegion: true, price: true, budget: true };

const unsupportedSettings: Readonly<Record<string, string>> = {
  experimental_steering: `its messages exist only in the caller's memory. Send them with whenBusy: "steer"`,
  experimental_sandbox: "a session does not survive its process. Open the sandbox by its ID inside the tool",
  experimental_toolCallers: "the calls that a caller tool makes have no stable IDs. Let the model call the tools",
};

export function checkModelOptions({ llmRegion, price, budget }: DurableModelOptions): void {
  if (typeof llmRegion !== "function") checkRegionName(llmRegion, "llmRegion");
  if (typeof price !== "function") checkPrice(price, "price");
  checkBudgetOption(budget, "budget");
}

export function checkUserOption(user: unknown): void {
  if (user !== undefined && typeof user !== "function")
    throw invalid("user", "must be a function that returns the user for a call's options");
}

/** Throws `Unsupported` with the name of the first setting that cannot be durable. */
export function checkSettings(settings: Fields): void {
  for (const [name, reason] of Object.entries(unsupportedSettings))
    if (settings[name] != null) throw unsupportedSetting(name, reason);
  for (const [name, tool] of Object.entries((settings.tools ?? {}) as Record<string, Fields>))
    for (const option of ["approval", "approver", "approvalTimeoutMs", "toolApproval"])
      if (tool?.[option] !== undefined)
        throw unsupportedSetting(`tools.${name}.${option}`, "the AI SDK ignores it. Set the agent's toolApproval");
}

export function unsupportedSetting(field: string, reason: string): AgentmaticError {
  return new AgentmaticError("Unsupported", `${field}: is not supported by a durable agent, because ${reason}.`, {
    details: { field },
  });
}

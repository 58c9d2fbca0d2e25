/** Selects the tools of a model call and describes them to the model. */
import type { JSONSchema7, LanguageModelV4CallOptions } from "@ai-sdk/provider";
import type { NodeContext } from "../../../engine/graph/nodes/node-context.ts";
import { invalid } from "../../../errors.ts";
import type { CallSettings } from "../model/call-settings.ts";
import { type Tool, type ToolDefinition, unknownToolError } from "../tools/tool.ts";

export interface WithdrawableTool extends Tool {
  /** Whether the tool has turned out not to work, so that models are no longer offered it. */
  readonly isWithdrawn?: () => boolean;
}

/** Applies `activeTools`. Throws `InvalidArgument` if it or `toolChoice` names a tool that is not available. */
export function selectTools(tools: readonly Tool[], { activeTools, toolChoice }: CallSettings = {}): readonly Tool[] {
  for (const name of activeTools ?? []) requireTool(tools, name, "activeTools");
  const active = activeTools ? tools.filter(({ name }) => activeTools.includes(name)) : tools;
  if (typeof toolChoice === "object") requireTool(active, toolChoice.toolName, "toolChoice");
  return active;
}

/** Builds a request's tool options. Throws `ResidencyViolation` if the run may not use a provider-executed tool. */
export async function offerTools(
  tools: readonly WithdrawableTool[],
  { toolChoice = "auto" }: CallSettings,
  context: NodeContext,
): Promise<Pick<LanguageModelV4CallOptions, "tools" | "toolChoice">> {
  const chosen = typeof toolChoice === "object" ? toolChoice.toolName : undefined;
  const offered = tools.filter(({ name, isWithdrawn }) => name === chosen || !isWithdrawn?.());
  if (offered.length === 0) return {};
  const definitions: ToolDefinition[] = [];
  for (const { name, description, jsonSchema, define } of offered) {
    definitions.push(
      define
        ? { ...(await define(context)), name }
        : { type: "function", name, description, inputSchema: jsonSchema as JSONSchema7 },
    );
  }
  return { tools: definitions, toolChoice: typeof toolChoice === "string" ? { type: toolChoice } : toolChoice };
}

function requireTool(tools: readonly Tool[], name: string, field: string): void {
  const names = tools.map((tool) => tool.name);
  if (!names.includes(name)) throw invalid(field, unknownToolError(name, names).message);
}

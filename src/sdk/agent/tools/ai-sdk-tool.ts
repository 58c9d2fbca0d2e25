/** Adapts tools that are defined with the AI SDK or one of its provider packages. */

import type { JSONSchema7 } from "@ai-sdk/provider";
import type { FlexibleSchema, Tool as SdkTool, ToolExecutionOptions } from "@ai-sdk/provider-utils";
import type { NodeContext } from "../../../engine/graph/nodes/node-context.ts";
import { isStandardSchema, parseWithSchema } from "../../../engine/graph/standard-schema.ts";
import { AgentmaticError, invalid } from "../../../errors.ts";
import { toIdempotencyUuid } from "../../../run/derived-ids/idempotency-uuid.ts";
import { convertSchemaWithSdk, loadSdkUtilities } from "../load-ai-sdk-utilities.ts";
import { buildPrompt } from "../prompt/build-prompt.ts";
import { fromSdkOutput } from "./output/ai-sdk-tool-output.ts";
import { ResultConversionError } from "./output/to-tool-output.ts";
import { readPolicies, type Tool, type ToolContext, type ToolDefinition, type ToolPolicies } from "./tool.ts";
import { ToolCallContext } from "./tool-call-context.ts";
import { toolContextKey } from "./tool-context-key.ts";

/**
 * The result of the AI SDK's `tool()` or `dynamicTool()`, or a provider's tool. Spread it to add policies, as in
 * `{ ...search, timeoutMs: 5_000 }`. The type is loose so that it matches every version of the SDK.
 */
export interface AiSdkTool extends ToolPolicies {
  readonly inputSchema: unknown;
  readonly description?: unknown;
  readonly execute?: unknown;
  readonly needsApproval?: unknown;
  readonly toModelOutput?: unknown;
}

/** Throws `InvalidArgument` if a policy is invalid, or the tool has a feature that only the SDK's own loop can honour. */
export function fromAiSdkTool(name: string, source: AiSdkTool): Tool {
  const sdkTool = source as SdkTool;
  const field = (option: string) => `tool "${name}": ${option}`;
  const { needsApproval, description, inputSchema } = sdkTool;
  if ("approval" in source) throw invalid(field("approval"), "is called needsApproval in an AI SDK tool");
  if ("toolApproval" in source && source.toolApproval !== undefined)
    throw invalid(
      field("toolApproval"),
      "is a setting of a ToolLoopAgent. Use needsApproval, or durable() for that agent",
    );
  if (Symbol.for("vercel.ai.toolSearch") in source)
    throw invalid(field("toolSearch()"), "works only in the AI SDK's own loop. Use durable() with a ToolLoopAgent");
  if ((needsApproval || "approver" in source) && isProviderExecuted(sdkTool)) {
    throw invalid(field("needsApproval"), "cannot be enforced, because the provider executes this tool");
  }
  const approval =
    typeof needsApproval === "function"
      ? async (input: unknown, context: ToolContext) =>
          Boolean(await needsApproval(input, await toExecutionOptions(sdkTool, context)))
      : needsApproval;
  return {
    ...readPolicies({ ...source, approval }, field),
    name,
    description: typeof description === "string" ? description : "",
    jsonSchema: { type: "object" },
    ...("supportsDeferredResults" in source && source.supportsDeferredResults === true && { defersResults: true }),
    define: (context) => defineTool(name, sdkTool, source.region, context),
    read: (input) => parse(inputSchema, input, "input"),
    execute: (input, context) => executeTool(name, sdkTool, input, context),
  };
}

/** AI SDK 6 has no `isProviderExecuted` flag. */
function isProviderExecuted(tool: SdkTool): boolean {
  return tool.type === "provider" && (tool.isProviderExecuted ?? !(tool as AiSdkTool).execute);
}

async function defineTool(
  name: string,
  tool: SdkTool,
  region: string | undefined,
  node: NodeContext,
): Promise<ToolDefinition> {
  // A provider's search or sandbox need not run where its model does, and offering the tool is the last chance to check.
  if (isProviderExecuted(tool)) node.checkRegion(region, `provider-executed tool "${name}"`);
  if (tool.type === "provider") return { type: "provider", name, id: tool.id, args: tool.args };
  const { strict, inputExamples, providerOptions } = tool;
  const description =
    typeof tool.description === "function" ? tool.description({ context: node.context }) : tool.description;
  return {
    type: "function",
    name,
    inputSchema: (await convertSchemaWithSdk(tool.inputSchema)) as JSONSchema7,
    ...(description !== undefined && { description }),
    ...(strict !== undefined && { strict }),
    ...(inputExamples && { inputExamples }),
    ...(providerOptions && { providerOptions }),
  };
}

async function executeTool(name: string, tool: SdkTool, input: unknown, context: ToolContext): Promise<unknown> {
  if (isProviderExecuted(tool))
    throw new AgentmaticError("Unsupported", `Cannot run tool "${name}" locally: the model provider executes it`);
  const { toolCallId } = context;
  const options = await toExecutionOptions(tool, context);
  await tool.onInputAvailable?.({ ...options, input });
  // As in the AI SDK, the application supplies the result of a tool that has no `execute`.
  const output = tool.execute
    ? await readFinalOutput(tool.execute(input, options), input, context)
    : context.interrupt({ type: "tool-call", tool: name, input, toolCallId });
  if (!tool.toModelOutput) return output;
  if (context instanceof ToolCallContext) context.keepResult(output);
  try {
    return fromSdkOutput(await tool.toModelOutput({ toolCallId, input, output }));
  } catch (cause) {
    // A result from the application is input, so a malformed one is an ordinary tool error.
    if (!tool.execute) throw cause;
    const message = `Tool "${name}" finished, but its toModelOutput failed: ${AgentmaticError.from(cause).message}`;
    throw new ResultConversionError(new AgentmaticError("StateNotSerializable", message, { cause }));
  }
}

/** A generator yields preliminary results, and the last one is final. */
async function readFinalOutput(result: unknown, input: unknown, context: ToolContext): Promise<unknown> {
  if (typeof result !== "object" || result === null || !(Symbol.asyncIterator in result)) return await result;
  let last: unknown;
  for await (last of result as AsyncIterable<unknown>) {
    context.signal.throwIfAborted();
    context.heartbeat();
    if (context instanceof ToolCallContext) context.showProgress(input, last);
  }
  return last;
}

async function toExecutionOptions(
  { contextSchema }: SdkTool,
  toolContext: ToolContext,
): Promise<ToolExecutionOptions<unknown> & Pick<ToolContext, "idempotencyKey" | "idempotencyUuid">> {
  const { toolCallId, signal, idempotencyKey, messages = [], context } = toolContext;
  let prompt: unknown;
  return {
    ...(toolContext instanceof ToolCallContext && { [toolContextKey]: toolContext }),
    toolCallId,
    idempotencyKey,
    idempotencyUuid: toIdempotencyUuid(idempotencyKey),
    abortSignal: signal,
    // The SDK passes the prompt of the step, without the response that contains the call. Few tools read it, and it grows with each step.
    get messages() {
      prompt ??= buildPrompt(undefined, messages.slice(0, -1));
      return prompt as ToolExecutionOptions<unknown>["messages"];
    },
    context: contextSchema ? await parse(contextSchema, context, "context") : context,
  };
}

/** Stays synchronous if possible, so that an approver's invalid edit is rejected at once. */
function parse(schema: FlexibleSchema, value: unknown, field: string): unknown {
  return isStandardSchema(schema) ? parseWithSchema(schema, value, field) : parseWithSdk(schema, value, field);
}

async function parseWithSdk(schema: FlexibleSchema, value: unknown, field: string): Promise<unknown> {
  const { safeValidateTypes } = await loadSdkUtilities();
  const result = await safeValidateTypes({ schema, value });
  if (!result.success) throw invalid(field, AgentmaticError.from(result.error.cause).message);
  return result.value;
}

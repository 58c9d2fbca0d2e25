/** Executes one tool call: validates its input, obtains approval, runs the tool and builds the result message. */

import type { LanguageModelV4ToolCallPart, LanguageModelV4ToolResultOutput } from "@ai-sdk/provider";
import type { TaskContext } from "../../engine/tasks/task-context.ts";
import { AgentmaticError } from "../../errors.ts";
import {
  asyncContext,
  type Budget,
  type CallSpan,
  isGraphInterrupt,
  type NodeContext,
} from "../../graph/nodes/node-context.ts";
import { withRetry } from "../../policy/retry.ts";
import { withTimeout } from "../../policy/timeout.ts";
import { genAi } from "../../telemetry/tracing/gen-ai-attributes.ts";
import { isSessionLostError } from "../mcp/mcp-connection.ts";
import type { AgentMessage } from "../messages.ts";
import { acquirePermit } from "../model/rate-limit.ts";
import { type InheritedUsage, UsageTracker } from "../usage/nested-usage-tracker.ts";
import type { Usage } from "../usage/usage-and-budget.ts";
import { requestApproval } from "./approval.ts";
import { effectiveApproval } from "./enforce-caller-approvals.ts";
import { toJson } from "./result-to-json.ts";
import { type Tool, toRetryPolicies, unknownToolError } from "./tool.ts";
import { ToolCallContext } from "./tool-call-context.ts";
import { PreparedOutput, ResultConversionError, ToolOutput } from "./tool-output-classes.ts";

/** The `Send` payload of a tool call task. */
export interface ToolCall
  extends Pick<LanguageModelV4ToolCallPart, "toolCallId" | "toolName" | "input">,
    InheritedUsage {
  /** If set, the call is skipped and the model receives this error message. Stored in checkpoints under this key. */
  readonly refusal?: string;
}

export interface ToolCallUpdate {
  readonly messages: AgentMessage;
  /** The usage of agents nested in the tool. */
  readonly usage?: Usage;
}

/** The name of the durable call that stores what an approval function returned. */
const approvalCall = "approval";

/** The maximum length of an error message that is sent to the model. */
const maxErrorChars = 2_000;

/**
 * Runs a tool call and returns its result message. Ordinary tool errors become error results for the model. Interrupts,
 * rejected resume values and cancellation propagate to the engine.
 *
 * @throws `BudgetExceeded` if a nested agent exhausts the budget.
 * @throws `ResidencyViolation` if the run may not use the tool's region.
 * @throws `StateNotSerializable` if the result cannot be represented as JSON.
 * @throws `Unsupported` on a worker of release 0.1, which does not track approval requests.
 */
export async function runToolCall(
  tools: ReadonlyMap<string, Tool>,
  call: ToolCall,
  context: NodeContext,
  budget?: Budget,
): Promise<ToolCallUpdate> {
  const { toolCallId, toolName } = call;
  if (!("taskAttempt" in context)) {
    const text = `Cannot call tool "${toolName}": the worker runs an older agentmatic than the agent's module. Upgrade the worker.`;
    throw new AgentmaticError("Unsupported", text);
  }
  const tracker = new UsageTracker(context, call, budget);
  let output: LanguageModelV4ToolResultOutput;
  try {
    output = await resolveToolOutput(tools, call, context as TaskContext, tracker);
  } catch (thrown) {
    if (thrown instanceof ResultConversionError) throw thrown.cause;
    if (context.signal.aborted || isRunLevelError(thrown)) throw thrown;
    output = { type: "error-text", value: truncate(AgentmaticError.from(thrown).message) };
  }
  const part = { type: "tool-result", toolCallId, toolName, output } as const;
  const messages: AgentMessage = { role: "tool", content: [part], id: `${context.taskId}/${toolCallId}` };
  const usage = tracker.close();
  return usage ? { messages, usage } : { messages };
}

async function resolveToolOutput(
  tools: ReadonlyMap<string, Tool>,
  call: ToolCall,
  context: TaskContext,
  tracker: UsageTracker,
): Promise<LanguageModelV4ToolResultOutput> {
  if (call.refusal !== undefined) return { type: "error-text", value: call.refusal };
  const tool = tools.get(call.toolName);
  if (!tool) throw unknownToolError(call.toolName, tools.keys());
  const approval = effectiveApproval(tool, context.graph, context.taskAttempt.callerTools);
  if (tool.region !== undefined) context.checkRegion(tool.region, describeTool(tool));
  const rawInput = readInput(call.input);
  const toolContext = new ToolCallContext(call, context, tracker);
  if (context.taskAttempt.approvalRequested) return await resumeApproval(tool, rawInput, toolContext, context);
  const input = await tool.read(rawInput);
  if (approval && (await needsApproval(approval, input, toolContext, context)))
    return await executeIfApproved(tool, rawInput, toolContext, context);
  return toToolOutput(tool, await executeTool(tool, input, toolContext, context));
}

/** Once approval has been requested, only the answer decides: a deploy may have changed the tool's setting since. */
async function resumeApproval(
  tool: Tool,
  rawInput: unknown,
  toolContext: ToolCallContext,
  context: TaskContext,
): Promise<LanguageModelV4ToolResultOutput> {
  const first = context.taskAttempt.firstStoredCall;
  const fromFunction = typeof tool.approval === "function" || typeof first?.result === "boolean";
  // Replaying the approval function's stored result keeps the tool's own durable calls at their positions.
  if (first?.name === approvalCall && fromFunction) await context.task(approvalCall, () => true);
  return await executeIfApproved(tool, rawInput, toolContext, context);
}

async function executeIfApproved(
  tool: Tool,
  rawInput: unknown,
  toolContext: ToolCallContext,
  context: TaskContext,
): Promise<LanguageModelV4ToolResultOutput> {
  const decision = requestApproval(
    context,
    { tool: tool.name, input: rawInput, toolCallId: toolContext.toolCallId },
    tool.read,
    tool.approvalTimeoutMs,
  );
  if (!decision.approved) return { type: "execution-denied", reason: truncate(decision.reason) };
  if (!decision.edited)
    return toToolOutput(tool, await executeTool(tool, await tool.read(rawInput), toolContext, context));
  const result = await executeTool(tool, await decision.read, toolContext, context);
  return toEditedToolOutput(tool, result, decision.input);
}

/** An approval function runs as a durable call, so that every execution of a tool call gets the same decision. */
async function needsApproval(
  approval: NonNullable<Tool["approval"]>,
  input: unknown,
  toolContext: ToolCallContext,
  context: TaskContext,
): Promise<boolean> {
  if (typeof approval === "boolean") return approval;
  const decide = () => approval(input as never, toolContext);
  const first = context.taskAttempt.firstStoredCall;
  // If the tool started before a deploy added the function, the first position belongs to one of the tool's own calls.
  return (await (first && first.name !== approvalCall ? decide() : context.task(approvalCall, decide))) !== false;
}

function executeTool(tool: Tool, input: unknown, toolContext: ToolCallContext, context: NodeContext): Promise<unknown> {
  const span = context.callSpan("tool", {
    [genAi.tool]: tool.name,
    [genAi.toolCallId]: toolContext.toolCallId,
  });
  const { timeoutMs, retryPolicy, sharedLimit } = tool;
  const isPlain = timeoutMs === undefined && retryPolicy === undefined && !sharedLimit;
  const run = () =>
    isPlain ? tool.execute(input as never, toolContext) : executeWithPolicies(tool, input, toolContext, context);
  return traceToolCall(span, input, run);
}

async function traceToolCall(span: CallSpan, input: unknown, run: () => unknown): Promise<unknown> {
  span.tell(genAi.toolArguments, () => input, ["arguments"]);
  try {
    const result = await span.around(run);
    span.tell(genAi.toolResult, () => unwrapResult(result), ["result"]);
    return result;
  } catch (thrown) {
    if (!isGraphInterrupt(thrown)) span.fail(AgentmaticError.from(thrown));
    throw thrown;
  } finally {
    span.end();
  }
}

function executeWithPolicies(
  tool: Tool,
  input: unknown,
  toolContext: ToolCallContext,
  context: NodeContext,
): Promise<unknown> {
  const { name, timeoutMs, retryPolicy, sharedLimit } = tool;
  const { ports, signal, deadlineMs, heartbeat } = context;
  const runAttempt = async (attempt: number): Promise<unknown> => {
    if (sharedLimit) await acquirePermit(sharedLimit, context);
    const part = (context as TaskContext).part(attempt);
    const run = async () => tool.execute(input as never, toolContext.forAttempt(part));
    const work = () => asyncContext()?.run(part, run) ?? run();
    try {
      if (timeoutMs === undefined) return await work();
      return await withTimeout({ runTimeout: timeoutMs }, { ports, signal, name }, (time) => {
        part.during(time);
        return work();
      });
    } catch (thrown) {
      // Stop this attempt's remaining work, so that it cannot overlap with a retry or the next model turn.
      if (!signal.aborted && !isRunLevelError(thrown)) await part.fail(thrown);
      // The same applies to a failed run that is resumed later, for example with a larger budget.
      else if (AgentmaticError.is(thrown, "BudgetExceeded", "ResidencyViolation")) await part.abandon(thrown);
      throw thrown;
    }
  };
  const deadline = deadlineMs === undefined ? {} : { deadlineMs };
  return withRetry(toRetryPolicies(retryPolicy), runAttempt, {
    ports,
    signal,
    name,
    final: isRunLevelError,
    heartbeat,
    ...deadline,
  });
}

/** The conversation still shows the original arguments, so the result must tell the model that they were edited. */
function toEditedToolOutput(tool: Tool, result: unknown, editedInput: unknown): LanguageModelV4ToolResultOutput {
  if (result instanceof ToolOutput) return toToolOutput(tool, result.prependText(JSON.stringify({ editedInput })));
  const output = toToolOutput(tool, { editedInput, result: unwrapResult(result) });
  const isError = result instanceof PreparedOutput && result.output.type.startsWith("error");
  return isError && output.type === "json" ? { ...output, type: "error-json" } : output;
}

function unwrapResult(result: unknown): unknown {
  if (result instanceof ToolOutput) return result.parts;
  return result instanceof PreparedOutput ? result.value : result;
}

function toToolOutput({ name }: Tool, result: unknown): LanguageModelV4ToolResultOutput {
  if (typeof result === "string") return { type: "text", value: result };
  if (result instanceof ToolOutput) return { type: "content", value: result.parts };
  try {
    if (result instanceof PreparedOutput) {
      return toJson(result.output, `tool "${name}": output`) as LanguageModelV4ToolResultOutput;
    }
    return { type: "json", value: toJson(result, `tool "${name}": result`) };
  } catch (thrown) {
    throw new ResultConversionError(thrown);
  }
}

/** Names a tool in residency errors. Only MCP tools can have an unknown (empty) region. */
function describeTool({ name, region }: Tool): string {
  return `tool "${name}"${region === "" ? " (mcpTools was given no region)" : ""}`;
}

/** Returns true for errors and interrupts that must reach the run's caller instead of the model. */
function isRunLevelError(thrown: unknown): boolean {
  if (isGraphInterrupt(thrown) || AgentmaticError.is(thrown, "BudgetExceeded", "ResidencyViolation")) return true;
  if (thrown instanceof ResultConversionError || isSessionLostError(thrown)) return true;
  // The resume value failed the interrupt's schema, so the engine must reopen the interrupt.
  return thrown instanceof Error && thrown.name === "RefusedAnswer";
}

/** String input is raw model output that did not parse to an object. Parsing it again recovers the syntax error. */
function readInput(input: unknown): unknown {
  if (typeof input !== "string") return input;
  try {
    return JSON.parse(input);
  } catch (thrown) {
    throw new AgentmaticError("InvalidArgument", `input: is not JSON: ${AgentmaticError.from(thrown).message}`);
  }
}

function truncate(message: string): string {
  return message.length > maxErrorChars ? `${message.slice(0, maxErrorChars).toWellFormed()}…` : message;
}

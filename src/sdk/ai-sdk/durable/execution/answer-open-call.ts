/** The `tools` node, which pauses the thread at a call that needs an approval or a result, as our own agents do. */
import type { ToolResultPart, ToolSet } from "ai";
import type { NodeContext } from "../../../../engine/graph/nodes/node-context.ts";
import type { TaskContext } from "../../../../engine/tasks/task-context.ts";
import { invalid } from "../../../../errors.ts";
import { obtainApproval } from "../../../agent/tools/approval.ts";
import type { Tool } from "../../../agent/tools/tool.ts";
import type { DurableState, OpenCall } from "../agent-state.ts";
import { toThreadMessages } from "./thread-messages.ts";

/** The SDK's next call finds the answer in the thread, and runs an approved tool itself. */
export async function answerOpenCall(
  tools: ToolSet | undefined,
  call: OpenCall,
  context: NodeContext,
): Promise<Partial<DurableState>> {
  const { approvalId, toolCallId, toolName, providerExecuted } = call;
  const part = approvalId
    ? { type: "tool-approval-response" as const, approvalId, providerExecuted, ...(await askApproval(call, context)) }
    : { type: "tool-result" as const, toolCallId, toolName, output: await askResult(tools?.[toolName], call, context) };
  return { messages: toThreadMessages([{ role: "tool", content: [part] }]), call: call.next };
}

async function askApproval(
  { toolCallId, toolName, input }: OpenCall,
  context: NodeContext,
): Promise<{ readonly approved: boolean; readonly reason?: string }> {
  const read = (given: unknown) => {
    if (given !== input)
      throw invalid("input", "cannot be edited in an approval of the AI SDK; deny the call with a reason");
  };
  const tool = { jsonSchema: {}, read } as unknown as Tool;
  const outcome = await obtainApproval(context as TaskContext, tool, { tool: toolName, input, toolCallId });
  return outcome.approved ? { approved: true } : outcome;
}

async function askResult(
  tool: ToolSet[string] | undefined,
  { toolCallId, toolName, input }: OpenCall,
  context: NodeContext,
): Promise<ToolResultPart["output"]> {
  const output = context.interrupt<never>({ type: "tool-call", tool: toolName, input, toolCallId });
  if (tool?.toModelOutput) return await tool.toModelOutput({ toolCallId, input: input as never, output });
  return { type: typeof output === "string" ? "text" : "json", value: output };
}

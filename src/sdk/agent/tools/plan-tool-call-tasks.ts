/** Turns a model response into the payloads of its tool call tasks. */
import { AgentmaticError } from "../../../errors.ts";
import type { AgentMessage } from "../messages.ts";
import { getToolCalls } from "../messages.ts";
import type { Usage } from "../usage/token-usage.ts";
import type { ToolCall } from "./run-tool-call.ts";

/** Limits the tool calls in one response, to stop a runaway model. */
const maxToolCalls = 128;

/** Throws `ResourceExhausted` if the response has too many calls. */
export function planToolCallTasks(response: AgentMessage | undefined, used: Usage): readonly ToolCall[] {
  const calls = getToolCalls(response);
  if (calls.length > maxToolCalls) {
    const message = `The model requested ${calls.length} tool calls in one response; the limit is ${maxToolCalls}`;
    throw new AgentmaticError("ResourceExhausted", message);
  }
  return calls.map(({ toolCallId, toolName, input }) => {
    const call = { toolCallId, toolName, input, used };
    const repeats = response?.repeatedCalls?.find((request) => request.toolCallId === toolCallId);
    if (repeats) return { ...call, repeats };
    const isInactive = response?.inactiveTools?.includes(toolName);
    return isInactive ? { ...call, refusal: `Tool "${toolName}" is not available in this step` } : call;
  });
}

/** Finds the tool calls of earlier turns that still await staff, and repeats them. See `unfinished-calls.ts`. */
import { type CallMessage, type CallPart, type StaffRequest, uniqueCallId } from "./unfinished-calls.ts";

/** Lists the requests of earlier turns that have no result yet, each with the position of the response that made it. */
export function listStaffRequests(
  messages: readonly CallMessage[],
): { readonly request: StaffRequest; readonly position: number }[] {
  const requests: { request: StaffRequest; position: number }[] = [];
  for (const [position, { unfinishedCalls }] of messages.entries()) {
    if (!unfinishedCalls) continue;
    for (const { status, ...request } of unfinishedCalls.filter((call) => call.status === "awaiting-staff"))
      if (!findTaskResult(messages, request.taskId)) requests.push({ request, position });
  }
  return requests;
}

/** Returns the result of a repetition of the task's call. */
export function findTaskResult(messages: readonly CallMessage[], taskId: string): CallPart | undefined {
  let repetition: StaffRequest | undefined;
  for (const { role, content, repeatedCalls } of messages) {
    if (role !== "tool") repetition = repeatedCalls?.find((request) => request.taskId === taskId);
    const result = role === "tool" && repetition && content.find((part) => part.toolCallId === repetition?.toolCallId);
    if (result) return result;
  }
  return undefined;
}

/** Adds the calls that still await staff to a response. */
export function repeatStaffRequests<Response extends CallMessage>(
  messages: readonly CallMessage[],
  response: Response,
): Response {
  const content = [...response.content];
  const repeatedCalls = listStaffRequests(messages).flatMap(({ request, position }) => {
    const call = messages[position]!.content.find((part) => isCall(part, request.toolCallId));
    if (!call) return [];
    // Some servers reuse call IDs in every response.
    const isTaken = content.some((part) => part.toolCallId === request.toolCallId);
    const toolCallId = isTaken ? uniqueCallId(request) : request.toolCallId;
    content.push({ ...withoutItemId(call), toolCallId });
    return [{ ...request, toolCallId }];
  });
  return repeatedCalls.length === 0 ? response : { ...response, content, repeatedCalls };
}

export function isCall(part: CallPart, toolCallId: string): boolean {
  return part.type === "tool-call" && part.toolCallId === toolCallId;
}

/** OpenAI's Responses API rejects a prompt that refers to one stored item twice. */
function withoutItemId(call: CallPart): CallPart {
  if (!call.providerOptions) return call;
  const options = Object.entries(call.providerOptions).map(([name, { itemId: _id, ...rest }]) => [name, rest]);
  return { ...call, providerOptions: Object.fromEntries(options) };
}

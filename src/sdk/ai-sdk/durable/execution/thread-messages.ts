/** Converts between a thread's messages, which chats and the console read, and the messages of the AI SDK. */
import type { ModelMessage, ToolApprovalRequest, ToolModelMessage } from "ai";
import { AgentmaticError, invalid } from "../../../../errors.ts";
import { type AgentMessage, getToolCalls, readMessages, textOf } from "../../../agent/messages.ts";
import { buildPrompt } from "../../../agent/prompt/build-prompt.ts";
import { explainMissingResult } from "../../../agent/prompt/explain-unfinished-calls.ts";
import type { HistoryShape } from "../agent-state.ts";
import type { CallParameters } from "../call-protocol.ts";
import type { AiSdk } from "../load-ai-sdk.ts";
import { fromStored, toComparable, toStored } from "../stored-values.ts";

export type ThreadMessage = AgentMessage & {
  /** Approval requests are not content that a model gets, so they are stored beside it. */
  readonly approvalRequests?: readonly ToolApprovalRequest[];
  /** The seed of the only call that may run the tools that this message approves. */
  readonly claimedBy?: string;
};

type Part = {
  readonly type: string;
  readonly toolCallId?: string;
  readonly approvalId?: string;
  readonly approved?: boolean;
};

/** Leaves out system messages, which apply only to the call that brings them. */
export function toThreadMessages(messages: readonly ModelMessage[]): ThreadMessage[] {
  return messages.flatMap((message) => {
    if (message.role === "system") return [];
    if (message.role !== "assistant" || typeof message.content === "string") return readMessages(message);
    const approvalRequests = message.content.filter((part) => part.type === "tool-approval-request");
    const content = message.content.filter((part) => part.type !== "tool-approval-request");
    return readMessages({ ...message, content, ...(approvalRequests.length > 0 && { approvalRequests }) });
  });
}

export function messagesOfCall({ prompt, messages }: CallParameters): readonly ModelMessage[] {
  return typeof prompt === "string" ? [{ role: "user", content: prompt }] : (prompt ?? messages ?? []);
}

/** Splits the history that a call brings into thread messages and the rest. Returns undefined if a thread cannot hold it. */
export function splitHistory(
  call: CallParameters,
  sdk: AiSdk,
): { readonly messages: ThreadMessage[]; readonly history: HistoryShape } | undefined {
  const parameter = call.messages ? "messages" : "prompt";
  const given = fromStored(toStored(call[parameter]), sdk) as ModelMessage[];
  if (!Array.isArray(given) || given.some((message) => message?.role === "system" || Object(message).id))
    return undefined;
  let messages: ThreadMessage[];
  try {
    messages = toThreadMessages(given);
  } catch {
    // The call's run reports what is wrong with them.
    return undefined;
  }
  return { messages, history: describeHistory({ [parameter]: given }, messages) };
}

/** Returns what `restoreHistory` needs, beside the thread, to rebuild a call's list of messages. */
export function describeHistory(call: CallParameters, thread: readonly ThreadMessage[]): HistoryShape {
  const given = messagesOfCall(call);
  const isSame = (a: unknown, b: unknown) => a === b || toComparable(toStored(a)) === toComparable(toStored(b));
  const differences = given.flatMap((message, index) => {
    const own = thread[index];
    const { role, content, providerOptions } = own ? toModelMessage(own) : ({} as Partial<ModelMessage>);
    if (role === message?.role && content && isSame(providerOptions, message.providerOptions)) {
      if (content.length === 1 && message.content === textOf(own)) return [[index, "text"]];
      const parts = Array.isArray(message.content) ? message.content : undefined;
      if (parts?.length === content.length && parts.every((part, at) => isSame(part, content[at]))) return [];
    }
    return [[index, toStored(message)]];
  });
  const parameter = call.messages ? "messages" : "prompt";
  return { parameter, length: given.length, differences: Object.fromEntries(differences) };
}

/** Returns the SDK's `prompt` or `messages` for a call. Throws like `joinHistory`. */
export function readPrompt(
  thread: readonly ThreadMessage[],
  shape: HistoryShape | undefined,
  call: CallParameters,
  seed: string,
  sdk: AiSdk,
): CallParameters {
  // The run's input has appended the whole history.
  if (shape && !call.messages) return restoreHistory(thread.slice(thread.length - shape.length), shape, sdk);
  const joined = joinHistory(thread, call, seed);
  return shape ? restoreHistory(thread, shape, sdk) : joined;
}

/**
 * Returns the messages that steering has added to a call after its first `responseLength` response messages.
 *
 * @param added The thread's messages after the call's own prompt.
 */
export function readSteeringMessages(added: readonly ThreadMessage[], responseLength: number): ModelMessage[] {
  let responses = 0;
  const steering = added.filter(({ role }) => {
    if (role !== "user") responses++;
    return role === "user" && responses === responseLength;
  });
  return toSettledMessages(steering);
}

function restoreHistory(
  thread: readonly ThreadMessage[],
  { parameter, length, differences }: HistoryShape,
  sdk: AiSdk,
): CallParameters {
  const messages = Array.from({ length }, (_, index) => {
    const [difference, message] = [differences[index], thread[index]!];
    if (difference === "text") return { ...toModelMessage(message), content: textOf(message) };
    return Object.hasOwn(differences, index) ? fromStored(difference, sdk) : toModelMessage(message);
  }) as ModelMessage[];
  return parameter === "prompt" ? { prompt: messages } : { messages };
}

function toModelMessage({ role, content, providerOptions, approvalRequests = [] }: ThreadMessage): ModelMessage {
  return {
    role,
    content: [...content, ...approvalRequests],
    ...(providerOptions && { providerOptions }),
  } as ModelMessage;
}

/**
 * If a call is about to run approved tools, returns the update that adds its messages and marks the approvals as used. The update is
 * committed before the tools start. Otherwise a call that is cancelled would leave no trace, and the next would run them again.
 */
export function claimApprovals(
  history: readonly ThreadMessage[],
  added: readonly ThreadMessage[],
  seed: string,
): ThreadMessage[] | undefined {
  const messages = [...history, ...added];
  const approving = messages
    .slice(messages.findLastIndex(({ role }) => role !== "tool") + 1)
    .filter((message) => !message.claimedBy && partsOf([message]).some(({ approved }) => approved));
  if (approving.length === 0) return undefined;
  const changed = messages.filter((message, index) => index >= history.length || approving.includes(message));
  return changed.map((message) => (approving.includes(message) ? { ...message, claimedBy: seed } : message));
}

/**
 * Returns the SDK's `prompt` or `messages` for a call on a thread. On a new thread, they are the caller's own.
 *
 * @throws `InvalidArgument` if the call repeats the thread's history, and `Conflict` if it answers an approval again.
 */
function joinHistory(history: readonly ThreadMessage[], call: CallParameters, seed: string): CallParameters {
  const { prompt, messages } = call;
  if (history.length === 0 && (prompt ?? messages) !== undefined)
    return prompt === undefined ? { messages } : { prompt };
  const added = messagesOfCall(call);
  if (added.some(({ role }) => role === "assistant"))
    throw invalid(
      "messages",
      "repeat a history, but this thread has its own. Send only the new messages, or use a new threadId",
    );
  const continuesResponse = (added[0] ?? history.at(-1))?.role === "tool";
  const start = continuesResponse ? history.findLastIndex(({ role }) => role === "assistant") : -1;
  if (start < 0) return { messages: [...toSettledMessages(history), ...added] };
  const end = added.findIndex(({ role }) => role !== "tool");
  const answers = (end < 0 ? added : added.slice(0, end)) as ToolModelMessage[];
  const open = toOpenMessages(history[start]!, history.slice(start + 1), answers, seed);
  return { messages: [...toSettledMessages(history.slice(0, start)), ...open, ...added.slice(answers.length)] };
}

/** Gives each call without a result one that says what is known about it, as our own agents do. */
function toSettledMessages(history: readonly ThreadMessage[]): ModelMessage[] {
  const approved = new Set(partsOf(history).flatMap((part) => (part.approved ? part.approvalId : [])));
  const settled = history.map((message) => {
    const ignored = message.approvalRequests?.filter(({ approvalId }) => !approved.has(approvalId)) ?? [];
    const unfinishedCalls = ignored.map(({ toolCallId }) => ({ toolCallId, status: "not-executed" as const }));
    return ignored.length > 0 ? { ...message, unfinishedCalls } : message;
  });
  // The SDK passes on the decisions about a provider's tools, and looks up their requests.
  const requests = new Map(
    history.flatMap(({ approvalRequests = [] }) => approvalRequests.map((each) => [each.toolCallId, each])),
  );
  return buildPrompt(undefined, settled).map((message) => {
    if (message.role !== "assistant") return message;
    const own = message.content.flatMap((part) => (part.type === "tool-call" && requests.get(part.toolCallId)) || []);
    return { ...message, content: [...message.content, ...own] };
  }) as ModelMessage[];
}

/** The SDK looks for decisions, and for the results that make them obsolete, only in the last message. */
function toOpenMessages(
  response: ThreadMessage,
  stored: readonly ThreadMessage[],
  answers: readonly ToolModelMessage[],
  seed: string,
): ModelMessage[] {
  const { approvalRequests = [] } = response;
  const [known, added] = [partsOf(stored), partsOf(answers)];
  const callIds = new Set(getToolCalls(response).map(({ toolCallId }) => toolCallId));
  for (const { type, approvalId, toolCallId } of added) {
    const isOpen =
      type === "tool-result"
        ? callIds.has(toolCallId!) && !known.some((part) => part.toolCallId === toolCallId)
        : approvalRequests.some((request) => request.approvalId === approvalId) &&
          !known.some((part) => part.approvalId === approvalId);
    if (isOpen) continue;
    const text = `messages: ${type} "${approvalId ?? toolCallId}" answers nothing that is open on this thread. It may have been answered already.`;
    throw new AgentmaticError("Conflict", text, { details: { field: "messages" } });
  }
  const claimed = partsOf(stored.filter(({ claimedBy = seed }) => claimedBy !== seed));
  const lostResults = getToolCalls(response).flatMap(({ toolCallId, toolName }) => {
    const request = approvalRequests.find((each) => each.toolCallId === toolCallId);
    const mayHaveRun = claimed.some(({ approved, approvalId }) => approved && approvalId === request?.approvalId);
    if (!mayHaveRun || [...known, ...added].some((part) => part.toolCallId === toolCallId)) return [];
    return { type: "tool-result", toolCallId, toolName, output: explainMissingResult(toolCallId, undefined, []) };
  });
  // The SDK streams every denial in the last message, so one that already has its result goes into a message before it.
  const reported = known.filter(({ approved, approvalId }) => {
    const request = approved === false && approvalRequests.find((each) => each.approvalId === approvalId);
    return request && known.some((part) => part.toolCallId === request.toolCallId);
  });
  const last = [...known.filter((part) => !reported.includes(part)), ...lostResults, ...added];
  const contents = reported.length > 0 ? [reported, last] : [last];
  return [toModelMessage(response), ...contents.map((content) => ({ role: "tool", content }))] as ModelMessage[];
}

function partsOf(messages: readonly { readonly content: readonly Part[] }[]): Part[] {
  return messages.flatMap(({ content }) => content);
}

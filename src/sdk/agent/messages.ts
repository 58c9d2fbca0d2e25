/** Types and validation for agent conversations, which are stored as plain AI SDK prompt messages. */

import type {
  LanguageModelV4Message,
  LanguageModelV4Source,
  LanguageModelV4ToolCallPart,
  SharedV4Warning,
} from "@ai-sdk/provider";
import type { ChildHandle } from "../../engine/graph/nodes/child-runs.ts";
import { Annotation, type Channel } from "../../engine/graph/state/channels.ts";
import {
  isRemoval,
  messagesReducer,
  type RemoveMessage,
  registerMessagesReducer,
} from "../../engine/graph/state/messages-channel.ts";
import { invalid } from "../../errors.ts";
import type { CallDetails, StepDetails } from "../../run/chat/chat-details.ts";
import type { StaffRequest, UnfinishedCall } from "../../run/chat/unfinished-calls.ts";
import { convertBuffers, readFileData } from "./model/files/read-file-data.ts";
import { type SdkPart, upgradeResultPart } from "./prompt/upgrade-result-part.ts";

/**
 * A `user`, `assistant` or `tool` message. The system prompt is an agent setting and is not stored in the thread. A
 * message replaces an earlier one with the same `id`. Custom fields are stored but not sent to the model.
 */
export type AgentMessage = Exclude<LanguageModelV4Message, { role: "system" }> & {
  readonly id?: string;
  /** Set on a model response that did not end normally, such as at the token limit or by a content filter. */
  readonly finishReason?: FinishReason;
  /** The web pages and documents that a model response cites. */
  readonly sources?: readonly LanguageModelV4Source[];
  /** What the provider ignored or changed in the request for this response. */
  readonly warnings?: readonly SharedV4Warning[];
  /** Set on the text that a model had streamed when its run was cancelled. */
  readonly stopped?: true;
  /** Set on a user message that steering has added to a run in progress. It continues the turn instead of starting one. */
  readonly isSteering?: true;
  /** Set on a model response if the agent changed what it leaves out of prompts. The latest value applies. */
  readonly promptEdits?: PromptEdits;
  /** Tools that this response calls although `activeTools` excluded them. Those calls get an error result. */
  readonly inactiveTools?: readonly string[];
  /** What is known about the calls of this response that new input left without a result. */
  readonly unfinishedCalls?: readonly UnfinishedCall[];
  /** The calls of this response that the model made in an earlier turn, and that are repeated to ask staff again. */
  readonly repeatedCalls?: readonly StaffRequest[];
  /** @internal What a chat page shows of the calls that this message answers, by call ID. */
  readonly callDetails?: Readonly<Record<string, CallDetails>>;
  /** What the calls that this message answers have written to their `state`. Read it with `readToolState`. */
  readonly toolState?: readonly ToolStateWrite[];
  /** @internal Set on a model response for a chat with `messageMetadata`. */
  readonly stepDetails?: StepDetails;
  /** @internal On a question, what that option returned for the start of the answer. */
  readonly answerMetadata?: unknown;
  /** Set on the result of a tool call that started a sub-agent in the background. */
  readonly backgroundTask?: BackgroundTask;
  /** Set on the `user` message that carries such a task's result or error. `runId` is that of its child run. */
  readonly backgroundResult?: Pick<BackgroundTask, "toolName" | "toolCallId"> & {
    readonly runId: string;
    readonly status: "succeeded" | "failed";
  };
};

/** A tool's last write to a key of its `state`. The highest `version` of a key is current, and no `value` means that it is deleted. */
export interface ToolStateWrite {
  readonly key: string;
  readonly version: number;
  readonly value?: unknown;
}

/** A task that a sub-agent works on while the conversation continues. */
export interface BackgroundTask {
  readonly toolName: string;
  readonly toolCallId: string;
  readonly task: string;
  readonly child: ChildHandle;
}

/** Why the model stopped generating. The values match the AI SDK's. */
export type FinishReason = "stop" | "tool-calls" | "length" | "content-filter" | "other";

/** Records which parts of the stored conversation are no longer sent to the model. */
export interface PromptEdits {
  /** The leading messages that did not fit the context window, and their summary if there is one. */
  readonly skipped?: {
    readonly count: number;
    readonly lastId: string;
    readonly summary?: string;
    /** The model that rejected the longer prompt. A cut without a summary applies only to that model. */
    readonly modelId?: string;
    /** The `maxTokens` that the longer prompt exceeded. Such a cut applies only while that setting stays the same. */
    readonly maxTokens?: number;
  };
  /** The IDs of messages whose files are replaced with a note, because the provider rejected them. */
  readonly withoutFiles?: readonly string[];
  /** The IDs of messages whose whole content is replaced with a note. */
  readonly withoutContent?: readonly string[];
}

/** A message as input. String content is shorthand for a single text part. */
export type MessageInput =
  | AgentMessage
  | { readonly role: "user" | "assistant"; readonly content: string; readonly id?: string };

/** A value that can be written to an agent's `messages` channel. */
export type MessagesUpdate = MessageInput | RemoveMessage | readonly (MessageInput | RemoveMessage)[];

type Fields = Readonly<Record<string, unknown>>;

/** The part types allowed for each role, with their required string fields. */
const partFieldsByRole: Readonly<Record<AgentMessage["role"], Readonly<Record<string, readonly string[]>>>> = {
  user: { text: ["text"], file: ["mediaType"] },
  assistant: {
    text: ["text"],
    reasoning: ["text"],
    file: ["mediaType"],
    "reasoning-file": ["mediaType"],
    custom: ["kind"],
    "tool-call": ["toolCallId", "toolName"],
    "tool-result": ["toolCallId", "toolName"],
  },
  tool: { "tool-result": ["toolCallId", "toolName"], "tool-approval-response": ["approvalId"] },
};

/** The reducer of an agent's `messages` channel. It validates the update, then appends, replaces or removes by ID. */
export const addMessages: (current: readonly AgentMessage[], update: MessagesUpdate) => readonly AgentMessage[] =
  registerMessagesReducer((current, update) => messagesReducer<AgentMessage>(current, readUpdate(update)));

/** Like `readMessages`, but also accepts `RemoveMessage` entries. */
export function readUpdate(value: unknown): (AgentMessage | RemoveMessage)[] {
  if (!Array.isArray(value)) return [isRemoval(value) ? value : readMessage(value, "messages")];
  return value.map((entry, index) => (isRemoval(entry) ? entry : readMessage(entry, `messages[${index}]`)));
}

/** Validates and normalizes messages. Throws `InvalidArgument` with a path such as `messages[2].role`. */
export function readMessages(value: unknown): AgentMessage[] {
  if (!Array.isArray(value)) return [readMessage(value, "messages")];
  return value.map((message, index) => readMessage(message, `messages[${index}]`));
}

/** Returns the concatenated text parts of a message, or "" if there are none. */
export function textOf(message: AgentMessage | undefined): string {
  if (!message || message.role === "tool") return "";
  return message.content.map((part) => (part.type === "text" ? part.text : "")).join("");
}

export function startsTurn({ role, isSteering }: AgentMessage): boolean {
  return role === "user" && !isSteering;
}

/** Returns the messages after the one that started the latest turn. */
export function listTurnMessages(messages: readonly AgentMessage[]): readonly AgentMessage[] {
  return messages.slice(messages.findLastIndex(startsTurn) + 1);
}

export function userMessage(text: string): AgentMessage {
  return { role: "user", content: [{ type: "text", text }] };
}

/** Validates and normalizes the parts of a multimodal tool result. Throws `InvalidArgument`. */
export function readResultParts(parts: unknown, path: string): unknown[] {
  if (!Array.isArray(parts)) throw invalid(path, "must be a list of text and file parts");
  return parts.map((part, index) => readPart(part, { ...partFieldsByRole.user, custom: [] }, path, index));
}

function readMessage(value: unknown, path: string): AgentMessage {
  if (!isObject(value)) throw invalid(path, "must be a message: an object with role and content");
  const { role, content, id } = value;
  if (role === "system") {
    throw invalid(`${path}.role`, "must be user, assistant or tool; the system prompt is a setting of the agent");
  }
  if (role !== "user" && role !== "assistant" && role !== "tool") {
    throw invalid(`${path}.role`, "must be user, assistant or tool");
  }
  if (id !== undefined && typeof id !== "string") throw invalid(`${path}.id`, "must be a string");
  if (typeof content === "string" && role !== "tool") {
    return { ...value, role, content: [{ type: "text", text: content }] } as AgentMessage;
  }
  if (!Array.isArray(content)) {
    throw invalid(`${path}.content`, role === "tool" ? "must be a list of parts" : "must be text or a list of parts");
  }
  const kinds = partFieldsByRole[role];
  let parts: unknown[] | undefined;
  for (let index = 0; index < content.length; index++) {
    const part = readPart(content[index], kinds, path, index);
    if (part === content[index]) continue;
    parts ??= content.slice();
    parts[index] = part;
  }
  // Preserve the object's identity if nothing changed, because messages are compared by reference.
  return (parts ? { ...value, content: parts } : value) as unknown as AgentMessage;
}

function readPart(
  part: unknown,
  kinds: Readonly<Record<string, readonly string[]>>,
  message: string,
  index: number,
): Fields {
  const type = isObject(part) ? part.type : undefined;
  if (type === "image" && kinds.file) {
    const { image, mediaType = "image/*", ...rest } = part as Fields;
    const data = readFileData(image, pathOf(message, index, "image"));
    return readPart({ ...rest, type: "file", mediaType, data }, kinds, message, index);
  }
  if (!isObject(part) || typeof type !== "string" || !Object.hasOwn(kinds, type)) {
    throw invalid(pathOf(message, index, "type"), `must be one of ${Object.keys(kinds).join(", ")}`);
  }
  for (const field of kinds[type]!) {
    if (typeof part[field] !== "string") throw invalid(pathOf(message, index, field), "must be a string");
  }
  if (type === "tool-result" && !(isObject(part.output) && typeof part.output.type === "string")) {
    throw invalid(pathOf(message, index, "output"), 'must be an output such as { type: "text", value: "…" }');
  }
  if (type === "tool-result" && !isReadableOutput(part.output as Fields)) {
    throw invalid(pathOf(message, index, "output.value"), "must be a list of text and file parts");
  }
  if (type === "tool-result") return withResultFiles(part);
  return type === "file" || type === "reasoning-file" ? withData(part, pathOf(message, index, "data")) : part;
}

/** Normalizes the files of a tool result in an imported history. Providers would drop the AI SDK's older forms. */
function withResultFiles(part: Fields): Fields {
  const output = part.output as { readonly type: string; readonly value: readonly SdkPart[] };
  if (output.type !== "content") return part;
  const value = output.value.map((item) => {
    try {
      const upgraded = upgradeResultPart(item) as Fields;
      return upgraded.type === "file" ? withData(upgraded, "data") : item;
    } catch {
      // Stored runs may hold malformed parts, and must stay readable.
      return item;
    }
  });
  return value.every((item, index) => item === output.value[index]) ? part : { ...part, output: { ...output, value } };
}

function isReadableOutput({ type, value }: Fields): boolean {
  if (type !== "content") return true;
  return (
    Array.isArray(value) &&
    value.every((part) => isObject(part) && (part.type !== "text" || typeof part.text === "string"))
  );
}

function pathOf(message: string, index: number, field: string): string {
  return `${message}.content[${index}].${field}`;
}

function withData(part: Fields, path: string): Fields {
  const data = readFileData(part.data, path);
  return data === part.data ? part : { ...part, data };
}

function isObject(value: unknown): value is Fields {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/**
 * Creates an agent's `messages` channel. Results of finished tool calls survive when new input replaces pending work.
 */
export function createConversationChannel(): Channel<readonly AgentMessage[], MessagesUpdate> {
  const channel = Annotation<readonly AgentMessage[], MessagesUpdate>({ reducer: addMessages, default: () => [] });
  return { ...channel, keepsFinished: true, toStorable: convertBuffers };
}

/** Returns the message's tool calls, except those that the provider executes itself. */
export function getToolCalls(message: AgentMessage | undefined): readonly LanguageModelV4ToolCallPart[] {
  if (message?.role !== "assistant") return [];
  const calls: LanguageModelV4ToolCallPart[] = [];
  for (const part of message.content) {
    if (part.type === "tool-call" && part.providerExecuted !== true) calls.push(part);
  }
  return calls;
}

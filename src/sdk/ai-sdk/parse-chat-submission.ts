/** Extracts what is new from the conversation that `useChat` posts. The client's copy of the history is ignored. */
import type { LanguageModelV4FilePart, LanguageModelV4TextPart } from "@ai-sdk/provider";
import { invalid } from "../../errors.ts";
import { isApprovalRequest } from "../../run/chat/approval-request.ts";
import { checkOneOf, isObject } from "../../run/request/field-validators.ts";
import type { OpenInterrupt } from "../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { AgentMessage } from "../agent/messages.ts";
import { findPosted, resentByField } from "./ui-stream/ui-stream-protocol.ts";

export interface MessageSubmission {
  readonly kind: "send" | "edit" | "regenerate";
  readonly message: AgentMessage & { readonly id: string };
  /** Set if the user wrote the message while the handler was unreachable, or before the answer had recovered from that. */
  readonly isResent?: true;
}

export interface Decision {
  readonly approved: boolean;
  readonly reason?: string;
}

export interface ResumeSubmission {
  readonly kind: "resume";
  /** The ID of the assistant message that has the answers. */
  readonly messageId: unknown;
  /** The answers to approval requests, by interrupt ID. */
  readonly decisions: ReadonlyMap<string, Decision>;
  /** Tool results by call ID. They count only for calls that wait for the browser to execute them. */
  readonly outputs: ReadonlyMap<unknown, unknown>;
  /** The answers to other interrupts, by interrupt ID. */
  readonly values: ReadonlyMap<string, unknown>;
  /** The interrupts that the page shows. */
  readonly shownInterruptIds: ReadonlySet<unknown>;
  /** The tool calls whose results the page still awaits. */
  readonly openCallIds: ReadonlySet<unknown>;
}

type Fields = Readonly<Record<string, unknown>>;

const maxIdLength = 256;

/** Accepts `messages`, or only the last one as `message`. Throws `InvalidArgument`, naming the field. */
export function parseChatSubmission(body: Fields, answerMetadata?: unknown): MessageSubmission | ResumeSubmission {
  const { trigger, messageId, messages, resume = {} } = body;
  checkOneOf("trigger", trigger, ["submit-message", "regenerate-message"]);
  const last: unknown = Array.isArray(messages) ? findPosted(messages, trigger, messageId) : body.message;
  if (!isObject(last) || !Array.isArray(last.parts) || !last.parts.every(isObject))
    throw invalid("messages", "must end with a UI message that has a list of parts");
  const { id, role, parts, metadata } = last;
  if (role === "assistant") {
    if (!isObject(resume)) throw invalid("resume", "must be an object of answers by interrupt ID");
    return {
      kind: "resume",
      messageId: id,
      decisions: new Map(parts.flatMap(parseDecision)),
      outputs: new Map(parts.flatMap(parseOutput)),
      values: new Map(Object.entries(resume)),
      shownInterruptIds: new Set(parts.map((part) => (isObject(part.approval) ? part.approval.id : part.id))),
      openCallIds: new Set(parts.filter(isOpenCall).map(({ toolCallId }) => toolCallId)),
    };
  }
  if (role !== "user") throw invalid("message.role", "must be user or assistant");
  if (typeof id !== "string" || id === "" || id.length > maxIdLength)
    throw invalid("message.id", `must be a string of 1 to ${maxIdLength} characters`);
  const content = parts.flatMap(parseUserPart);
  if (content.length === 0) throw invalid("message.parts", "must contain text or a file");
  const kind = trigger === "regenerate-message" ? "regenerate" : messageId === id ? "edit" : "send";
  return {
    kind,
    ...(resentByField in body && { isResent: true }),
    message: {
      id,
      role,
      content,
      ...(metadata !== undefined && { metadata }),
      ...(answerMetadata != null && { answerMetadata }),
    },
  };
}

/** Returns the decisions in a body. An invalid body has none, and is rejected once the request has been authorized. */
export function readApprovals(body: Fields): { readonly id: string; readonly approved: boolean }[] {
  try {
    const submission = parseChatSubmission(body);
    return submission.kind === "resume"
      ? [...submission.decisions].map(([id, { approved }]) => ({ id, approved }))
      : [];
  } catch {
    return [];
  }
}

function parseDecision({ state, approval }: Fields, index: number): [string, Decision][] {
  if (state !== "approval-responded") return [];
  const { id, approved, reason } = isObject(approval) ? approval : ({} as Fields);
  if (typeof id !== "string" || typeof approved !== "boolean")
    throw invalid(`message.parts[${index}].approval`, "must have an id, and approved must be true or false");
  return [[id, { approved, ...(typeof reason === "string" && { reason }) }]];
}

function isOpenCall({ state, preliminary }: Fields): boolean {
  return state === "input-available" || state === "approval-responded" || preliminary === true;
}

function parseOutput({ state, toolCallId, output = null, errorText = "" }: Fields): [unknown, unknown][] {
  if (state === "output-error") return [[toolCallId, { error: errorText }]];
  return state === "output-available" ? [[toolCallId, output]] : [];
}

/** Returns the client's answer to an interrupt, or undefined if it gave none. */
export function answerTo({ id, value }: OpenInterrupt, { decisions, outputs, values }: ResumeSubmission): unknown {
  if (isApprovalRequest(value)) return decisions.get(id);
  if (values.has(id)) return values.get(id);
  return isObject(value) && value.type === "tool-call" ? outputs.get(value.toolCallId) : undefined;
}

/** As in the AI SDK, parts other than text and files do not reach the model. */
function parseUserPart(part: Fields, index: number): (LanguageModelV4TextPart | LanguageModelV4FilePart)[] {
  const { type, text, mediaType, filename, url } = part;
  const path = `message.parts[${index}]`;
  if (type === "text") {
    if (typeof text !== "string") throw invalid(`${path}.text`, "must be a string");
    return text === "" ? [] : [{ type, text }];
  }
  if (type !== "file") return [];
  if (typeof mediaType !== "string") throw invalid(`${path}.mediaType`, "must be a string");
  // Browsers report an empty type for files with an unknown extension.
  const file = { type, mediaType: mediaType || "application/octet-stream", data: parseFileUrl(url, path) } as const;
  return [typeof filename === "string" ? { ...file, filename } : file];
}

/** A provider would read schemes such as gs: and s3: with the application's credentials, so they are rejected. */
function parseFileUrl(text: unknown, path: string): LanguageModelV4FilePart["data"] {
  const url = typeof text === "string" ? URL.parse(text) : null;
  if (url && ["data:", "https:", "http:"].includes(url.protocol)) return { type: "url", url };
  throw invalid(`${path}.url`, "must be a data:, https: or http: URL");
}

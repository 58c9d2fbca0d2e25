/**
 * What an end user's credentials may ask for: to send input, to answer questions, to read and to cancel. A graph's code trusts
 * its context, state and signals, so those need a backend.
 */

import { isOverwrite, plainUpdate } from "../../engine/graph/command.ts";
import { AgentmaticError } from "../../errors.ts";
import { isObject, isPlainObject } from "../../run/request/field-validators.ts";
import { readProperty } from "../../util/read-property.ts";
import type { StreamConfig } from "../state-graph/results/stream-chunks.ts";
import type { CallBody, CallName } from "../url-client/protocol.ts";

export const useBackendAdvice = "Use a backend's credentials, such as a JWT with the scope agentmatic:backend";

/** Any other option, including one that is added later, needs a backend. `CallerScope` checks the values that name an owner. */
const allowedOptions: readonly string[] = [
  ...(["caller", "user", "tenant", "memoryScope", "staff", "residency"] as const),
  ...(["threadId", "runId", "correlationId", "trace", "metadata"] as const),
  ...(["whenBusy", "onWait", "timeout", "streamMode", "subgraphs"] as const),
] satisfies (keyof StreamConfig | "staff")[];
/** A run from an earlier checkpoint would repeat the steps after it, such as a payment. */
const checkpointOptions = ["checkpointId", "configurable.checkpoint_id", "configurable.checkpoint_ns"];

/** Throws `PermissionDenied` for a call that only a backend may make. */
export function checkEndUserCall(name: CallName, { version, config, args }: CallBody): void {
  // An earlier version may have a wider input or output.
  if (version !== undefined) throw needsBackend("version", "choose a graph's version");
  if (["updateState", "signal", "signalRun", "turn"].includes(name)) throw needsBackend(name, "make this call");
  const isRead = name === "getState" || name === "getStateHistory";
  const allowed = [...allowedOptions, "configurable.thread_id", ...(isRead ? checkpointOptions : [])];
  const refused = listOptions(config).find((option) => !allowed.includes(option));
  if (refused) throw needsBackend(refused, "set this option");
  if (readProperty(config, "whenBusy") === "rollback") throw needsBackend("whenBusy", "roll back finished steps");

  const command = readProperty(args.input, "command");
  if (readProperty(command, "update") !== undefined || readProperty(readProperty(command, "goto"), "length"))
    throw needsBackend("input", "send a Command with update or goto");
  const input = readProperty(args.input, "value");
  checkNewUserMessages("input.messages", readProperty(input, "messages"));
  for (const [channel, update] of isPlainObject(input) ? Object.entries(input) : [])
    if (isOverwrite(plainUpdate(update))) throw needsBackend(`input.${channel}`, "bypass a reducer with Overwrite");
}

/** Throws `PermissionDenied` unless the input only adds user messages. An agent has no `input` schema to protect its other channels. */
export function checkEndUserAgentInput({ args }: CallBody): void {
  const input = readProperty(args.input, "value");
  // The AI SDK's results and stream parts hold the errors of tools, and a provider's headers and metadata.
  if (readProperty(input, "call") !== undefined)
    throw denied(
      "input.call",
      "an end user cannot use a durable agent's generate() or stream(). Call it with connect() or in a chat",
    );
  checkFields("input.", input, ["messages"]);
  checkAgentMessages("input.messages", readProperty(input, "messages"));
}

/** Agents keep their own records in message fields such as `backgroundResult`. */
function checkAgentMessages(field: string, messages: unknown): void {
  checkNewUserMessages(field, messages);
  for (const [index, message] of [messages].flat().entries()) {
    checkFields(`${field}[${index}].`, message, ["role", "content", "metadata"]);
    for (const part of [readProperty(message, "content")].flat()) checkPart(`${field}[${index}].content`, part);
  }
}

function checkPart(field: string, part: unknown): void {
  checkFields(`${field}.`, part, ["type", "text", "data", "image", "mediaType", "filename"]);
  const files = [readProperty(part, "data"), readProperty(part, "image")].filter((file) => file !== undefined);
  if (!files.every(isPublicFile)) throw needsBackend(field, "send a file other than as data or by an HTTP URL");
}

/** A provider would read its own file IDs, and schemes such as gs: and s3:, with the application's credentials. */
function isPublicFile(file: unknown): boolean {
  if (file instanceof Uint8Array || file instanceof ArrayBuffer) return true;
  if (typeof file === "string" || file instanceof URL) {
    const url = URL.parse(file);
    return url ? ["data:", "https:", "http:"].includes(url.protocol) : /^[A-Za-z\d+/=\s]*$/.test(String(file));
  }
  const type = readProperty(file, "type");
  return type === "text" || ((type === "url" || type === "data") && isPublicFile(readProperty(file, type)));
}

function checkNewUserMessages(field: string, messages: unknown): void {
  const isFromUser = (message: unknown) => typeof message === "string" || readProperty(message, "role") === "user";
  for (const [index, message] of [messages ?? []].flat().entries()) {
    if (!isFromUser(message)) throw needsBackend(field, 'send a message whose role is not "user"');
    if (readProperty(message, "id") !== undefined)
      throw needsBackend(`${field}[${index}].id`, "set a message's ID, which could replace an earlier message");
  }
}

function checkFields(prefix: string, value: unknown, allowed: readonly string[]): void {
  if (typeof value !== "object" || value === null) return;
  const refused = Object.keys(value).find((name) => !allowed.includes(name));
  if (refused !== undefined) throw needsBackend(`${prefix}${refused}`, "set this field");
}

export function denied(field: string, problem: string): AgentmaticError {
  return new AgentmaticError("PermissionDenied", `${field}: ${problem}.`, { details: { field } });
}

export function needsBackend(field: string, action: string): AgentmaticError {
  return denied(field, `an end user cannot ${action}. ${useBackendAdvice}`);
}

/** The keys of `configurable` count one by one, because unknown ones become context. */
function listOptions(config: object): string[] {
  return Object.entries(config).flatMap(([name, value]) => {
    if (name === "configurable" && isObject(value)) return Object.keys(value).map((key) => `${name}.${key}`);
    return value === undefined ? [] : [name];
  });
}

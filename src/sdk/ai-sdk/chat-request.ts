/** Routes a chat request by the end of its path, so that the handler works under any prefix. */

import { AgentmaticError, invalid } from "../../errors.ts";
import { parseJsonBody, readBytes } from "../../server/http/request-body.ts";
import { readAnswerCursor } from "./ui-stream/answer-cursor.ts";
import type { ChatClient } from "./ui-stream/assistant-answer-stream.ts";
import { reconnectHeader, watchingClient } from "./ui-stream/ui-stream-protocol.ts";

export type ChatAction = "send" | "messages" | "stream" | "stop";

export interface ChatRequest {
  readonly action: ChatAction;
  readonly chatId: string;
  readonly body: Readonly<Record<string, unknown>>;
}

/** Throws `NotFound` for an unknown route, `InvalidArgument`, or `ResourceExhausted` for a body above `maxBytes`. */
export async function readChatRequest(request: Request, maxBytes: number): Promise<ChatRequest> {
  const { method } = request;
  const [, id = "", action] = /([^/]+)\/(\w+)\/?$/.exec(new URL(request.url).pathname) ?? [];
  if ((method === "GET" && (action === "messages" || action === "stream")) || (method === "POST" && action === "stop"))
    return { action, chatId: parseChatId(decodeSegment(id)), body: {} };
  if (method !== "POST") {
    const routes = "POST {api}, GET {api}/{id}/messages, GET {api}/{id}/stream or POST {api}/{id}/stop";
    throw new AgentmaticError("NotFound", `Unknown chat route. Use ${routes}.`);
  }
  const body = parseJsonBody(await readBytes(request, maxBytes));
  return { action: "send", chatId: parseChatId(body.id), body };
}

/** Everything about a request that its answer depends on. It is plain data, so that it can be sent to a server. */
export interface ChatCall extends Omit<ChatRequest, "chatId"> {
  /** The URL's query string. */
  readonly query: string;
  readonly headers: Readonly<Record<string, string>>;
  /** What `messageMetadata` has returned for the start of a new answer. */
  readonly answerMetadata?: unknown;
  /** Names the user and the thread, for a page that watches the history. */
  readonly viewer?: string | undefined;
  /** Set if the client has chosen the thread, which must then have no other owner. */
  readonly ownerOnly?: boolean;
}

/** No other header is needed, and others may hold the user's credentials. */
const chatHeaders = [reconnectHeader, "last-event-id", "agentmatic-heartbeats"];

export function toChatCall({ action, body }: ChatRequest, { url, headers }: Request): ChatCall {
  const present = chatHeaders.filter((name) => headers.has(name));
  const query = action === "messages" ? new URL(url).search : "";
  return { action, body, query, headers: Object.fromEntries(present.map((name) => [name, headers.get(name)!])) };
}

/** Throws `InvalidArgument` for a malformed `Last-Event-ID`. */
export function readChatClient({ headers, action }: ChatCall): ChatClient {
  const reconnects = reconnectHeader in headers;
  const lastEventId = reconnects && action === "stream" && headers["last-event-id"];
  const watches = headers[reconnectHeader] === watchingClient;
  return { reconnects, watches, cursor: lastEventId ? readAnswerCursor(lastEventId) : undefined };
}

/** The last `limit` UI messages that precede the message `before`. By default, all of them. */
export interface HistoryPage {
  readonly limit: number;
  readonly before: string | undefined;
}

/** Throws `InvalidArgument`. */
export function readHistoryPage(query: URLSearchParams): HistoryPage {
  const limit = query.get("limit");
  if (limit !== null && !/^[1-9]\d*$/.test(limit)) throw invalid("limit", "must be a whole number above 0");
  return { limit: Number(limit ?? Number.POSITIVE_INFINITY), before: query.get("before") || undefined };
}

/** Slashes are excluded, so that an application can safely prefix the ID with its owner. */
export function parseChatId(id: unknown): string {
  if (typeof id === "string" && /^[\w.:@-]{1,128}$/.test(id)) return id;
  throw invalid("id", "must be a chat ID of 1 to 128 letters, digits and _.:@-");
}

export function decodeSegment(segment: string): string | undefined {
  try {
    return decodeURIComponent(segment);
  } catch {
    return undefined;
  }
}

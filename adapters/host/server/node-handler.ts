/** Serves a fetch handler in node:http, Express, Fastify and NestJS. */
import { Buffer } from "node:buffer";
import type { IncomingMessage, OutgoingHttpHeaders, ServerResponse } from "node:http";
import { invalid } from "../../../src/errors.ts";
import { withUsedBody } from "../../../src/server/http/copy-request.ts";
import { createFetchListener } from "./fetch-listener.ts";

/** Takes a framework's request and response. Resolves when the response has been sent. */
export type NodeHandler = (request: object, response: object) => Promise<void>;

/** What frameworks add to Node's request. Fastify wraps it instead. */
interface FrameworkRequest extends IncomingMessage {
  readonly raw?: IncomingMessage;
  readonly originalUrl?: string;
  readonly body?: unknown;
  readonly rawBody?: unknown;
}

interface FastifyReply {
  readonly raw: ServerResponse;
  getHeaders(): OutgoingHttpHeaders;
  hijack(): void;
}

const frameworkRequests = new WeakMap<Request, object>();

/**
 * Adapts `runsFetch`, `chatHandler`, `langGraphFetch` or any other fetch handler. Responses are streamed, and a body that
 * the framework has already parsed is passed on. The handler sees the full path, so give it the route as `basePath`.
 *
 * @throws `InvalidArgument` if `handler` is not a function.
 * @example
 * expressApp.use("/api/agents", toNodeHandler(app.handler({ basePath: "/api/agents", access })));
 */
export function toNodeHandler(handler: (request: Request) => Response | Promise<Response>): NodeHandler {
  if (typeof handler !== "function") throw invalid("handler", "must be a fetch handler, such as runsFetch(…) returns");
  return async (request, response) => {
    const original = request as FrameworkRequest;
    const incoming = original.raw ?? original;
    // Express removes the mount path from `url`.
    if (!original.raw) incoming.url = original.originalUrl ?? incoming.url;
    const listener = createFetchListener((unread) => {
      const fetchRequest = incoming.readableEnded ? withParsedBody(unread, original) : unread;
      frameworkRequests.set(fetchRequest, original);
      return handler(fetchRequest);
    });
    await listener(incoming, takeOver(response as ServerResponse | FastifyReply));
  };
}

/**
 * Returns the framework's request, with what its middleware has added, for a request that came through `toNodeHandler`.
 *
 * @example
 * chatHandler(app.graphs.support, {
 *   authorize: ({ request }) => nodeRequestOf<ExpressRequest>(request)?.user !== undefined,
 * });
 */
export function nodeRequestOf<T extends object = object>(request: Request): T | undefined {
  return frameworkRequests.get(request) as T | undefined;
}

/** Fastify would send a response of its own, and it holds back the headers that its plugins have set. */
function takeOver(response: ServerResponse | FastifyReply): ServerResponse {
  if (!("hijack" in response)) return response;
  response.hijack();
  for (const [name, value] of Object.entries(response.getHeaders())) {
    if (value !== undefined) response.raw.setHeader(name, value);
  }
  return response.raw;
}

function withParsedBody(request: Request, { rawBody, body }: FrameworkRequest): Request {
  const { url, method, signal } = request;
  if (method === "GET" || method === "HEAD") return request;
  const headers = new Headers(request.headers);
  const hasContent = Number(headers.get("content-length")) > 0 || headers.has("transfer-encoding");
  // A middleware has read the body and kept nothing of it.
  if (hasContent && (rawBody ?? body) === undefined && !isMultipart(headers)) return withUsedBody(request);
  // The parser has decompressed the body.
  for (const name of ["content-encoding", "content-length", "transfer-encoding"]) headers.delete(name);
  const init = { method, headers, body: serialize(rawBody ?? body, headers), duplex: "half" };
  const copy = new Request(url, init);
  // On Node, a signal that is passed to the constructor stops following its source after garbage collection.
  return Object.defineProperty(copy, "signal", { value: signal });
}

function serialize(body: unknown, headers: Headers): BodyInit | null {
  if (body instanceof Uint8Array || typeof body === "string") return Buffer.from(body);
  const type = headers.get("content-type")?.toLowerCase() ?? "";
  if (isMultipart(headers)) return unreadableMultipartBody();
  if (body === undefined) return null;
  if (!type.startsWith("application/x-www-form-urlencoded")) return JSON.stringify(body);
  // Parsers collect the values of a repeated field in an array.
  const fields = Object.entries(body ?? {}).flatMap(([name, value]) => [value].flat().map((item) => [name, item]));
  return new URLSearchParams(fields);
}

function isMultipart(headers: Headers): boolean {
  return /^multipart\//i.test(headers.get("content-type") ?? "");
}

/** Parsers keep files outside `body`. Only reading fails, because a handler may take them from `nodeRequestOf` instead. */
function unreadableMultipartBody(): ReadableStream {
  const problem = "is multipart, and a middleware has already read it. Mount toNodeHandler before that middleware";
  return new ReadableStream({ start: (controller) => controller.error(invalid("body", problem)) });
}

/**
 * A scripted HTTP server for OpenAI's chat completions API, with and without streaming
 * (https://platform.openai.com/docs/api-reference/chat). Like the real service, it rejects malformed conversations.
 */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";

export interface ChatMessage {
  readonly role: "system" | "user" | "assistant" | "tool";
  readonly content?: unknown;
  readonly tool_calls?: readonly { readonly id: string; readonly function: { name: string; arguments: string } }[];
  readonly tool_call_id?: string;
}

export interface ChatRequest {
  readonly model: string;
  readonly messages: readonly ChatMessage[];
  readonly tools?: readonly { readonly function: { readonly name: string; readonly parameters: object } }[];
  readonly stream?: boolean;
  readonly stream_options?: { readonly include_usage?: boolean };
  readonly response_format?: { readonly type: string; readonly json_schema?: { readonly schema: object } };
}

export interface Reply {
  readonly text?: string;
  /** Tool calls. Arguments that are not strings are encoded as JSON. */
  readonly calls?: readonly { readonly id: string; readonly name: string; readonly arguments: unknown }[];
  readonly tokens?: { readonly input: number; readonly output: number; readonly cached?: number };
  /** Responds with this status and an error body instead. */
  readonly status?: number;
  readonly headers?: Readonly<Record<string, string>>;
  /** Drops the connection after this many chunks. */
  readonly breakAfter?: number;
  /** Awaited before responding. A promise that never settles simulates a hang. */
  readonly before?: Promise<unknown>;
  /** Awaited after each streamed chunk. */
  readonly between?: (chunkIndex: number) => Promise<unknown> | undefined;
}

/** A received request, and whether the client disconnected before the response ended. */
export interface ReceivedRequest {
  readonly body: ChatRequest;
  readonly headers: IncomingMessage["headers"];
  aborted: boolean;
}

export type Script = readonly Reply[] | ((request: ChatRequest, index: number) => Reply | Promise<Reply>);

const maxBodyChars = 16 * 1024 * 1024;

/** Picks the reply by the number of assistant messages so far, so that a retried request gets the same reply. */
export function byTurn(replies: readonly Reply[]): Script {
  return ({ messages }) => {
    const turn = messages.filter(({ role }) => role === "assistant").length;
    return replies[turn] ?? { status: 500 };
  };
}

export class ModelServer {
  readonly requests: ReceivedRequest[] = [];
  readonly #script: Script;
  readonly #server: Server;

  private constructor(script: Script) {
    this.#script = script;
    this.#server = createServer((request, response) => {
      this.#respond(request, response).catch(() => response.destroy());
    });
  }

  /** Listens on a free loopback port. */
  static async listen(script: Script): Promise<ModelServer> {
    const server = new ModelServer(script);
    await new Promise<void>((resolve, reject) => {
      server.#server.once("error", reject);
      server.#server.listen(0, "127.0.0.1", resolve);
    });
    return server;
  }

  /** The base URL to configure in a provider. */
  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}/v1`;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  async #respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    if (request.method !== "POST" || request.url !== "/v1/chat/completions") {
      return sendError(response, 404, `Unknown route: ${request.method} ${request.url}`);
    }
    const body = JSON.parse(await read(request)) as ChatRequest;
    const received: ReceivedRequest = { body, headers: request.headers, aborted: false };
    const index = this.requests.push(received) - 1;
    response.once("close", () => {
      received.aborted = !response.writableFinished;
    });
    const problem = validateRequest(body);
    if (problem) return sendError(response, 400, problem);
    const script = this.#script;
    const reply = typeof script === "function" ? await script(body, index) : script[index];
    if (!reply) return sendError(response, 500, `the script has no reply ${index}`);
    await reply.before;
    if (reply.status !== undefined) return sendError(response, reply.status, `status ${reply.status}`, reply.headers);
    if (body.stream) await stream(reply, body, response);
    else sendCompletion(reply, body, response);
  }
}

/** Sends an error in OpenAI's format. */
function sendError(response: ServerResponse, status: number, message: string, headers: Reply["headers"] = {}): void {
  response.writeHead(status, { "content-type": "application/json", ...headers });
  response.end(JSON.stringify({ error: { message, type: "error", param: null, code: null } }));
}

function validateRequest({ model, messages, response_format }: ChatRequest): string | undefined {
  if (typeof model !== "string" || !Array.isArray(messages) || messages.length === 0) return "no model or messages";
  let open = new Set<string | undefined>();
  for (const message of messages as ChatMessage[]) {
    if (message.role === "tool") {
      if (!open.delete(message.tool_call_id)) return "a tool message must follow its tool_calls";
      continue;
    }
    if (open.size > 0) return `tool_calls without an answer: ${[...open].join(", ")}`;
    open = new Set(message.tool_calls?.map(({ id }) => id));
  }
  if (open.size > 0) return `tool_calls without an answer: ${[...open].join(", ")}`;
  const schema = response_format?.json_schema?.schema as { additionalProperties?: unknown } | undefined;
  if (response_format?.type === "json_schema" && schema?.additionalProperties !== false) {
    return "response_format: 'additionalProperties' is required to be supplied and to be false";
  }
  return undefined;
}

async function read(request: IncomingMessage): Promise<string> {
  let text = "";
  request.setEncoding("utf8");
  for await (const chunk of request) {
    text += chunk;
    if (text.length > maxBodyChars) throw new Error("the request is too long");
  }
  return text;
}

function usageOf({ tokens = { input: 1, output: 1 } }: Reply): object {
  const { input, output, cached = 0 } = tokens;
  return {
    prompt_tokens: input,
    completion_tokens: output,
    total_tokens: input + output,
    prompt_tokens_details: { cached_tokens: cached },
  };
}

function callsOf({ calls = [] }: Reply): { id: string; name: string; arguments: string }[] {
  return calls.map(({ id, name, ...call }) => ({
    id,
    name,
    arguments: typeof call.arguments === "string" ? call.arguments : JSON.stringify(call.arguments),
  }));
}

function sendCompletion(reply: Reply, { model }: ChatRequest, response: ServerResponse): void {
  const calls = callsOf(reply).map(({ id, ...call }) => ({ id, type: "function", function: call }));
  const message = {
    role: "assistant",
    content: reply.text ?? null,
    ...(calls.length > 0 ? { tool_calls: calls } : {}),
  };
  const finish = calls.length > 0 ? "tool_calls" : "stop";
  const choices = [{ index: 0, message, finish_reason: finish }];
  const text = JSON.stringify({
    id: "c",
    object: "chat.completion",
    created: 0,
    model,
    choices,
    usage: usageOf(reply),
  });
  response.writeHead(200, { "content-type": "application/json", "content-length": Buffer.byteLength(text) });
  if (reply.breakAfter === undefined) response.end(text);
  else response.write(text.slice(0, text.length / 2), () => response.destroy());
}

async function stream(reply: Reply, { model, stream_options }: ChatRequest, response: ServerResponse): Promise<void> {
  response.writeHead(200, { "content-type": "text/event-stream" });
  const send = (rest: object) => {
    const chunk = { id: "c", object: "chat.completion.chunk", created: 0, model, ...rest };
    return new Promise((sent) => response.write(`data: ${JSON.stringify(chunk)}\n\n`, sent));
  };
  let chunkIndex = 0;
  for (const delta of deltasOf(reply)) {
    if (chunkIndex === reply.breakAfter) return void response.destroy();
    await send({ choices: [{ index: 0, delta, finish_reason: null }] });
    await reply.between?.(chunkIndex);
    if (response.destroyed) return;
    chunkIndex++;
  }
  const finish = reply.calls ? "tool_calls" : "stop";
  await send({ choices: [{ index: 0, delta: {}, finish_reason: finish }] });
  if (stream_options?.include_usage) await send({ choices: [], usage: usageOf(reply) });
  response.end("data: [DONE]\n\n");
}

/** Streams text word by word, and tool arguments in fragments that are not valid JSON on their own. */
function* deltasOf(reply: Reply): Generator<object> {
  yield { role: "assistant" };
  for (const word of reply.text?.match(/\S+\s*/g) ?? []) yield { content: word };
  for (const [index, { id, name, arguments: text }] of callsOf(reply).entries()) {
    yield { tool_calls: [{ index, id, type: "function", function: { name, arguments: "" } }] };
    for (let at = 0; at < text.length; at += 5) {
      yield { tool_calls: [{ index, function: { arguments: text.slice(at, at + 5) } }] };
    }
  }
}

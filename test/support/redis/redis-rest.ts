// Emulates Upstash's REST API in front of a Redis server (https://upstash.com/docs/redis/features/restapi): `POST /`,
// `POST /pipeline`, bearer tokens and base64 responses.
import { Buffer } from "node:buffer";
import { createHash, randomBytes } from "node:crypto";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { createRedisClient, type TestRedisClient } from "./redis-client.ts";

type Reply = { readonly result: unknown } | { readonly error: string };

export class RestProxy implements AsyncDisposable {
  readonly url: string;
  readonly token: string;
  /** Requests so far. */
  requests = 0;
  /** A larger response is refused, as Upstash does. */
  maxResponseBytes: number = Number.POSITIVE_INFINITY;
  /** Called after a request executes. Return false to drop the response and the connection. */
  onResponse: () => boolean = () => true;
  /** Called before a request executes. Return false to drop the request and the connection. */
  onRequest: () => boolean | Promise<boolean> = () => true;
  /** Lua that runs before every script, to imitate a service whose Lua differs from Redis'. */
  prelude = "";
  readonly #scripts: Map<string, string> = new Map();
  readonly #server: Server;
  readonly #redis: TestRedisClient;

  private constructor(redis: TestRedisClient, server: Server, port: number, token: string) {
    this.#redis = redis;
    this.#server = server;
    this.url = `http://127.0.0.1:${port}`;
    this.token = token;
    server.on("request", (request, response) => void this.#serve(request, response));
  }

  static async start(url: string): Promise<RestProxy> {
    const redis = createRedisClient(url);
    redis.on("error", () => {});
    await redis.connect();
    const server = createServer();
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    const address = server.address();
    const port = typeof address === "object" && address ? address.port : 0;
    return new RestProxy(redis, server, port, randomBytes(16).toString("hex"));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#redis.isOpen) this.#redis.destroy();
    this.#server.closeAllConnections();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  async #serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    this.requests += 1;
    const chunks: Buffer[] = [];
    for await (const chunk of request) chunks.push(chunk as Buffer);
    if (request.headers.authorization !== `Bearer ${this.token}`) {
      return send(response, 401, { error: "WRONGPASS invalid or missing auth token" });
    }
    if (!(await this.onRequest())) {
      request.socket.destroy();
      return;
    }
    const encode = request.headers["upstash-encoding"] === "base64" ? toBase64 : (value: unknown) => value;
    const body = JSON.parse(Buffer.concat(chunks).toString("utf8")) as unknown[];
    const isPipeline = request.url === "/pipeline";
    const replies = await Promise.all(
      (isPipeline ? (body as unknown[][]) : [body]).map((args) => this.#call(args, encode)),
    );
    if (!this.onResponse()) {
      request.socket.destroy();
      return;
    }
    if (Number.isFinite(this.maxResponseBytes) && Buffer.byteLength(JSON.stringify(replies)) > this.maxResponseBytes)
      return send(response, 400, { error: `ERR max request size exceeded. Limit: ${this.maxResponseBytes} bytes` });
    const failed = !isPipeline && "error" in replies[0]!;
    send(response, failed ? 400 : 200, isPipeline ? replies : replies[0]);
  }

  #withPrelude(command: string[]): string[] {
    const [name = "", script = "", ...rest] = command;
    if (this.prelude === "" || !/^eval/i.test(name)) return command;
    const source = /sha$/i.test(name) ? this.#scripts.get(script) : script;
    if (source === undefined) throw new Error("NOSCRIPT No matching script.");
    this.#scripts.set(createHash("sha1").update(source).digest("hex"), source);
    return ["EVAL", this.prelude + source, ...rest];
  }

  async #call(args: readonly unknown[], encode: (value: unknown) => unknown): Promise<Reply> {
    try {
      return { result: encode(await this.#redis.sendCommand(this.#withPrelude(args.map(String)))) };
    } catch (error) {
      return { error: (error as Error).message };
    }
  }
}

function toBase64(value: unknown): unknown {
  if (typeof value === "string" && value !== "OK") return Buffer.from(value).toString("base64");
  return Array.isArray(value) ? value.map(toBase64) : value;
}

function send(response: ServerResponse, status: number, body: unknown): void {
  response.writeHead(status, { "content-type": "application/json" }).end(JSON.stringify(body));
}

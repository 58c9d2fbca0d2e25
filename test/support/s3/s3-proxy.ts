// A fault-injecting proxy in front of a real S3 server.
import { createServer, type IncomingMessage, request, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";

/**
 * `lose` executes the request and drops the response, `cut` drops the request, `refuse` returns 503 and `hang` never
 * responds. An object is sent as the response.
 */
export type Fault = "lose" | "cut" | "refuse" | "hang" | { readonly status: number; readonly body: string };

export interface ProxiedRequest {
  readonly method: string;
  /** The object key, without the bucket name. */
  readonly key: string;
  readonly conditional: boolean;
}

export class S3Proxy implements AsyncDisposable {
  readonly requests: ProxiedRequest[] = [];
  /** Chooses the fault for each request. */
  fault: (proxied: ProxiedRequest) => Fault | undefined = () => undefined;
  /** Awaited before a request is forwarded. */
  before: (proxied: ProxiedRequest) => Promise<void> = async () => {};
  readonly #target: URL;
  readonly #server: Server;

  private constructor(target: string) {
    this.#target = new URL(target);
    this.#server = createServer((incoming, response) => void this.#handle(incoming, response));
  }

  static async open(target: string): Promise<S3Proxy> {
    const proxy = new S3Proxy(target);
    await new Promise<void>((resolve) => proxy.#server.listen(0, "127.0.0.1", resolve));
    return proxy;
  }

  get endpoint(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  async #handle(incoming: IncomingMessage, response: ServerResponse): Promise<void> {
    const chunks: Buffer[] = [];
    for await (const chunk of incoming) chunks.push(chunk as Buffer);
    const { method = "", url = "", headers } = incoming;
    const key = decodeURIComponent((url.split("?")[0] ?? "").replace(/^\/[^/]*\/?/, ""));
    const conditional =
      headers["if-match"] !== undefined || (headers["if-none-match"] !== undefined && method === "PUT");
    const proxied: ProxiedRequest = { method, key, conditional };
    this.requests.push(proxied);
    await this.before(proxied);
    const fault = this.fault(proxied);
    if (fault === "cut") incoming.socket.destroy();
    else if (fault === "refuse") response.writeHead(503, { "content-length": 0 }).end();
    else if (typeof fault === "object") response.writeHead(fault.status).end(fault.body);
    else if (fault !== "hang") this.#forward(incoming, Buffer.concat(chunks), response, fault === "lose");
  }

  #forward(incoming: IncomingMessage, body: Buffer, response: ServerResponse, lose: boolean): void {
    const { hostname, port } = this.#target;
    // The Host header is signed, so it must not change.
    const { method, url: path, headers } = incoming;
    const upstream = request({ hostname, port, method, path, headers }, (upstreamResponse) => {
      if (lose) {
        upstreamResponse.resume().once("end", () => incoming.socket.destroy());
        return;
      }
      response.writeHead(upstreamResponse.statusCode ?? 502, upstreamResponse.headers);
      upstreamResponse.pipe(response);
    });
    upstream.once("error", () => incoming.socket.destroy());
    upstream.end(body);
  }
}

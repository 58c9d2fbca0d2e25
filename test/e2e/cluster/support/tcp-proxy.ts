/** A TCP proxy that can close, stall and reset its connections. */
import { connect, createServer, type Server, type Socket } from "node:net";

interface Pair {
  readonly client: Socket;
  readonly upstream: Socket;
}

export class TcpProxy {
  /** The upstream address. */
  readonly target: string;
  readonly #server: Server;
  readonly #pairs: Set<Pair> = new Set();
  #stalled = false;
  #refusing = false;

  private constructor(target: string) {
    this.target = target;
    this.#server = createServer((socket) => this.#accept(socket));
  }

  /** `target` and `listen` are `HOST:PORT` or a Unix socket path. */
  static async open(target: string, listen = "127.0.0.1:0"): Promise<TcpProxy> {
    const proxy = new TcpProxy(target);
    await new Promise<void>((resolve, reject) => {
      proxy.#server.once("error", reject);
      proxy.#server.listen(parseEndpoint(listen), resolve);
    });
    return proxy;
  }

  get address(): string {
    const address = this.#server.address();
    return `127.0.0.1:${typeof address === "object" && address ? address.port : 0}`;
  }

  /** Closes every connection gracefully, with FIN. */
  cut(): void {
    for (const { client, upstream } of this.#pairs) {
      client.end();
      upstream.end();
    }
  }

  /** Resets every connection, losing any data in flight. */
  reset(): void {
    for (const { client, upstream } of this.#pairs) {
      resetSocket(client);
      resetSocket(upstream);
    }
  }

  /** Silently stops forwarding in both directions. New connections are accepted and stall too. */
  stall(on: boolean): void {
    if (on === this.#stalled) return;
    this.#stalled = on;
    for (const pair of this.#pairs) this.#apply(pair);
  }

  /** Resets existing connections and every new one. */
  refuse(on: boolean): void {
    this.#refusing = on;
    if (on) this.reset();
  }

  async close(): Promise<void> {
    const closed = new Promise<void>((resolve) => this.#server.close(() => resolve()));
    this.reset();
    await closed;
  }

  #accept(client: Socket): void {
    client.on("error", () => {});
    if (this.#refusing) {
      resetSocket(client);
      return;
    }
    const upstream = connect({ ...parseEndpoint(this.target), noDelay: true });
    upstream.on("error", () => {});
    const pair = { client, upstream };
    this.#pairs.add(pair);
    for (const socket of [client, upstream]) {
      socket.once("close", () => {
        this.#pairs.delete(pair);
        client.destroy();
        upstream.destroy();
      });
    }
    client.setNoDelay(true);
    if (!this.#stalled) this.#apply(pair);
  }

  #apply({ client, upstream }: Pair): void {
    if (this.#stalled) {
      client.unpipe(upstream).pause();
      upstream.unpipe(client).pause();
    } else {
      client.pipe(upstream);
      upstream.pipe(client);
    }
  }
}

/** Sends RST, or destroys a Unix socket, which has no equivalent. */
function resetSocket(socket: Socket): void {
  if (socket.remoteFamily === undefined) socket.destroy();
  else socket.resetAndDestroy();
}

function parseEndpoint(text: string): { readonly path: string } | { readonly host: string; readonly port: number } {
  if (text.startsWith("/")) return { path: text };
  const [host = "", port = ""] = text.split(":");
  return { host, port: Number(port) };
}

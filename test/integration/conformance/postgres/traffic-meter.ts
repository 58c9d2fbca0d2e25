import { connect, createServer, type Server, type Socket } from "node:net";

/** A TCP proxy that counts round trips to Postgres and records startup messages. */
export class TrafficMeter implements AsyncDisposable {
  /** The URL that connects through this proxy. */
  readonly url: string;
  /** Counts each time a client starts sending after a response. */
  roundTrips = 0;
  responseBytes = 0;
  /** Each connection's startup message, which contains its session settings. */
  readonly startups: string[] = [];
  readonly #server: Server;
  readonly #sockets: Set<Socket> = new Set();

  private constructor(target: URL, server: Server, port: number) {
    const url = new URL(target);
    url.host = `127.0.0.1:${port}`;
    this.url = url.href;
    this.#server = server;
    server.on("connection", (client) => this.#accept(client, connect(Number(target.port || 5432), target.hostname)));
  }

  static async at(target: string): Promise<TrafficMeter> {
    const server = createServer();
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    const address = server.address();
    return new TrafficMeter(new URL(target), server, typeof address === "object" && address ? address.port : 0);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const socket of this.#sockets) socket.destroy();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  #accept(client: Socket, server: Socket): void {
    let awaitsRequest = true;
    let started = false;
    for (const [socket, other] of [[client, server] as const, [server, client] as const]) {
      this.#sockets.add(socket);
      socket.on("error", () => {});
      socket.on("close", () => {
        this.#sockets.delete(socket);
        other.destroy();
      });
    }
    client.on("data", (chunk) => {
      const isSslRequest = chunk.length === 8;
      if (!started && !isSslRequest) {
        this.startups.push(chunk.toString("latin1"));
        started = true;
      }
      if (awaitsRequest) this.roundTrips += 1;
      awaitsRequest = false;
      server.write(chunk);
    });
    server.on("data", (chunk) => {
      awaitsRequest = true;
      this.responseBytes += chunk.length;
      client.write(chunk);
    });
  }
}

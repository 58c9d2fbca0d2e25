/** A protocol-agnostic proxy that injects faults between a saver and its server. */
import { createServer, connect as dial, type Server, type Socket } from "node:net";

/**
 * - `cut`: drops the chunk and closes the connection.
 * - `tear`: forwards half of the chunk, then closes the connection.
 * - `silence`: stops forwarding in both directions, without closing the connection.
 * - `late`: like `silence`, but `heal()` delivers the requests, which the server then executes.
 * - `delay`: forwards the chunk after a short delay.
 */
export type Action = "cut" | "tear" | "silence" | "late" | "delay";

export interface Fault {
  /** The direction that the fault affects. */
  readonly on: "request" | "response";
  /** The number of chunks to forward first. */
  readonly after: number;
  readonly action: Action;
  /** Also closes all connections and rejects new ones until `heal()`. */
  readonly outage?: boolean;
  /** Runs before the action, while the chunk is held back. */
  readonly meanwhile?: () => Promise<void>;
}

const delayMs = 60;

interface Pair {
  readonly client: Socket;
  readonly server: Socket;
  isSilent: boolean;
  late: Buffer[] | undefined;
}

export class FaultProxy {
  readonly port: number;
  readonly #target: number;
  readonly #listener: Server;
  readonly #pairs: Set<Pair> = new Set();
  #fault: Fault | undefined;
  #passed = 0;
  #isDown = false;
  #onHit: () => void = () => {};
  #wasHit = false;

  private constructor(listener: Server, port: number, target: number) {
    this.#listener = listener;
    this.port = port;
    this.#target = target;
    listener.on("connection", (client) => this.#accept(client));
  }

  /** Opens a proxy to the given loopback port. */
  static async to(target: number): Promise<FaultProxy> {
    const listener = createServer();
    await new Promise<void>((resolve) => listener.listen(0, "127.0.0.1", resolve));
    const address = listener.address();
    return new FaultProxy(listener, typeof address === "object" && address ? address.port : 0, target);
  }

  /** Resolves when the fault has happened. */
  arm(fault: Fault): Promise<void> {
    for (const pair of this.#pairs) if (pair.isSilent) this.#drop(pair);
    this.#passed = 0;
    this.#wasHit = false;
    this.#fault = fault;
    return new Promise((resolve) => {
      this.#onHit = resolve;
    });
  }

  /** True once the most recently armed fault has fired. */
  get wasHit(): boolean {
    return this.#wasHit;
  }

  /** Ends the fault and delivers the delayed requests. */
  heal(): void {
    this.#fault = undefined;
    this.#isDown = false;
    for (const { server, late } of this.#pairs) for (const chunk of late?.splice(0) ?? []) server.write(chunk);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const closed = new Promise((resolve) => this.#listener.close(resolve));
    for (const pair of this.#pairs) closePair(pair);
    await closed;
  }

  #drop(pair: Pair): void {
    this.#pairs.delete(pair);
    closePair(pair);
  }

  #accept(client: Socket): void {
    if (this.#isDown) return void client.resetAndDestroy();
    const server = dial(this.#target, "127.0.0.1");
    const pair: Pair = { client, server, isSilent: false, late: undefined };
    this.#pairs.add(pair);
    for (const [socket, other] of [[client, server] as const, [server, client] as const]) {
      socket.setNoDelay(true);
      socket.on("error", () => {});
      socket.once("close", () => {
        if (pair.isSilent) return;
        this.#pairs.delete(pair);
        other.destroy();
      });
    }
    client.on("data", (chunk) => this.#forward(pair, "request", chunk));
    server.on("data", (chunk) => this.#forward(pair, "response", chunk));
  }

  #forward(pair: Pair, on: Fault["on"], chunk: Buffer): void {
    if (pair.isSilent) {
      if (on === "request") pair.late?.push(chunk);
      return;
    }
    const to = on === "request" ? pair.server : pair.client;
    const fault = this.#fault;
    if (!fault || fault.on !== on || this.#passed++ < fault.after) return void to.write(chunk);
    this.#fault = undefined;
    this.#wasHit = true;
    if (fault.meanwhile) {
      // Pausing both directions keeps later chunks from overtaking this one.
      pair.client.pause();
      pair.server.pause();
      void fault.meanwhile().then(() => this.#injectFault(pair, fault, to, chunk));
    } else this.#injectFault(pair, fault, to, chunk);
  }

  #injectFault(pair: Pair, fault: Fault, to: Socket, chunk: Buffer): void {
    if (fault.outage) this.#isDown = true;
    if (fault.action === "cut") closePair(pair);
    else if (fault.action === "tear") {
      to.write(chunk.subarray(0, chunk.length >> 1), () => closePair(pair));
    } else if (fault.action === "delay") {
      const from = to === pair.server ? pair.client : pair.server;
      from.pause();
      setTimeout(() => {
        to.write(chunk);
        from.resume();
      }, delayMs);
    } else {
      pair.isSilent = true;
      pair.late = fault.action === "late" ? [chunk] : undefined;
    }
    if (fault.outage) for (const other of this.#pairs) if (!other.isSilent && fault.action !== "tear") closePair(other);
    this.#onHit();
  }
}

function closePair({ client, server }: Pair): void {
  client.destroy();
  server.destroy();
}

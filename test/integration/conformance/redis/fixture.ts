/** Shared helpers for the Redis tests: an isolated store and a fault-injecting proxy. */
import { randomBytes } from "node:crypto";
import { createServer, connect as dial, type Server, type Socket } from "node:net";
import { createClient } from "@redis/client";
import { RedisSaver, type RedisSaverOptions } from "../../../../adapters/redis/mod.ts";
import { sharedRedis } from "../../../support/redis.ts";

/** An isolated key prefix and the savers opened on it. */
export class Stage implements AsyncDisposable {
  readonly url: string;
  readonly prefix: string = `stage-${randomBytes(6).toString("hex")}`;
  readonly #savers: RedisSaver[] = [];
  readonly #client: ReturnType<typeof clientOf>;

  private constructor(url: string) {
    this.url = url;
    this.#client = clientOf(url);
    this.#client.on("error", () => {});
  }

  static async open(url?: string): Promise<Stage> {
    const stage = new Stage(url ?? (await sharedRedis()));
    await stage.#client.connect();
    return stage;
  }

  async saver(options: Partial<RedisSaverOptions> = {}, setup = true): Promise<RedisSaver> {
    const saver = new RedisSaver({ url: this.url, prefix: this.prefix, ...options });
    this.#savers.push(saver);
    if (setup) await saver.setup();
    return saver;
  }

  /** Sends a command on a connection that no saver uses. */
  ask(...args: string[]): Promise<unknown> {
    return this.#client.sendCommand(args);
  }

  async keys(): Promise<string[]> {
    return ((await this.ask("KEYS", `${this.prefix}:*`)) as string[]).sort();
  }

  /** Returns the server memory that a thread's keys use, in bytes. */
  async bytesOf(threadId: string): Promise<number> {
    const sizes = ["head", "data", "order"].map(async (name) =>
      Number((await this.ask("MEMORY", "USAGE", this.key(threadId, name), "SAMPLES", "0")) ?? 0),
    );
    return (await Promise.all(sizes)).reduce((sum, size) => sum + size, 0);
  }

  key(threadId: string, name: string): string {
    return `${this.prefix}:{t:${threadId}}:${name}`;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const saver of this.#savers) await saver.close();
    if (this.#client.isOpen) this.#client.destroy();
  }
}

function clientOf(url: string) {
  return createClient({ url, RESP: 2, maintNotifications: "disabled" });
}

/** A TCP proxy that measures traffic and can drop responses, stop forwarding or refuse connections. */
export class Network implements AsyncDisposable {
  readonly url: string;
  /** Called for each response chunk. Returning false drops it and closes the connection. */
  onAnswer: () => boolean = () => true;
  /** Counts each time a client starts sending after a response. It is exact only for sequential calls. */
  turns = 0;
  sentBytes = 0;
  /** If true, new connections are accepted but never get a response. */
  ignoresNew = false;
  readonly #target: URL;
  readonly #relay: Server;
  readonly #sockets: Set<Socket> = new Set();
  readonly #silent: Set<Socket> = new Set();
  #held: (() => void)[] | undefined;

  private constructor(target: URL, relay: Server, port: number) {
    const url = new URL(target);
    url.port = String(port);
    this.url = url.href;
    this.#target = target;
    this.#relay = relay;
    relay.on("connection", (client) => this.#join(client));
  }

  static async to(target: string): Promise<Network> {
    const relay = createServer();
    await new Promise<void>((resolve) => relay.listen(0, "127.0.0.1", resolve));
    const address = relay.address();
    return new Network(new URL(target), relay, typeof address === "object" && address ? address.port : 0);
  }

  /** Closes all current connections, but accepts new ones. */
  cut(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Stops forwarding on the current connections without closing them. */
  silence(): void {
    for (const socket of this.#sockets) {
      socket.pause();
      this.#silent.add(socket);
    }
    this.#sockets.clear();
  }

  /** Buffers responses until the returned function is called. */
  holdAnswers(): () => void {
    const held: (() => void)[] = [];
    this.#held = held;
    return () => {
      this.#held = undefined;
      for (const pass of held) pass();
    };
  }

  /** Refuses connections until the returned function is called. */
  async refuse(): Promise<() => Promise<void>> {
    const { port } = new URL(this.url);
    const closed = new Promise((resolve) => this.#relay.close(resolve));
    this.cut();
    await closed;
    return () => new Promise((resolve) => this.#relay.listen(Number(port), "127.0.0.1", resolve));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const socket of [...this.#sockets, ...this.#silent]) socket.destroy();
    if (this.#relay.listening) await new Promise((resolve) => this.#relay.close(resolve));
  }

  #join(client: Socket): void {
    if (this.ignoresNew) {
      this.#silent.add(client.on("error", () => {}));
      return;
    }
    const server = dial(Number(this.#target.port), this.#target.hostname);
    let clientMaySpeak = true;
    for (const [socket, other] of [[client, server] as const, [server, client] as const]) {
      this.#sockets.add(socket);
      socket.on("error", () => {});
      socket.once("close", () => {
        this.#sockets.delete(socket);
        other.destroy();
      });
    }
    client.on("data", (data) => {
      if (clientMaySpeak) this.turns += 1;
      clientMaySpeak = false;
      this.sentBytes += data.length;
      server.write(data);
    });
    server.on("data", (data) => {
      clientMaySpeak = true;
      if (this.#held) this.#held.push(() => client.write(data));
      else if (this.onAnswer()) client.write(data);
      else client.destroy();
    });
  }
}

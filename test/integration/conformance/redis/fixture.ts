/** Shared helpers for the Redis tests: an isolated store and a fault-injecting proxy. */
import { randomBytes } from "node:crypto";
import { createServer, connect as dial, type Server, type Socket } from "node:net";
import { RedisSaver, type RedisSaverOptions } from "../../../../adapters/redis/mod.ts";
import { createRedisClient, type TestRedisClient } from "../../../support/redis/redis-client.ts";
import { sharedRedis } from "../../../support/redis.ts";

/** An isolated key prefix and the savers opened on it. */
export class RedisFixture implements AsyncDisposable {
  readonly url: string;
  readonly prefix: string = `fixture-${randomBytes(6).toString("hex")}`;
  readonly #savers: RedisSaver[] = [];
  readonly #client: TestRedisClient;

  private constructor(url: string) {
    this.url = url;
    this.#client = createRedisClient(url);
    this.#client.on("error", () => {});
  }

  static async open(url?: string): Promise<RedisFixture> {
    const fixture = new RedisFixture(url ?? (await sharedRedis()));
    await fixture.#client.connect();
    return fixture;
  }

  async saver(options: Partial<RedisSaverOptions> = {}, setup = true): Promise<RedisSaver> {
    const saver = new RedisSaver({ url: this.url, prefix: this.prefix, ...options });
    this.#savers.push(saver);
    if (setup) await saver.setup();
    return saver;
  }

  /** Sends a command on a connection that no saver uses. */
  command(...args: string[]): Promise<unknown> {
    return this.#client.sendCommand(args);
  }

  async keys(): Promise<string[]> {
    return ((await this.command("KEYS", `${this.prefix}:*`)) as string[]).sort();
  }

  /** Returns the server memory that a thread's keys use, in bytes. */
  async bytesOf(threadId: string): Promise<number> {
    const sizes = ["head", "data", "order"].map(async (name) =>
      Number((await this.command("MEMORY", "USAGE", this.key(threadId, name), "SAMPLES", "0")) ?? 0),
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

/** A TCP proxy that measures traffic and can drop responses, stop forwarding or refuse connections. */
export class RedisProxy implements AsyncDisposable {
  readonly url: string;
  /** Called for each response chunk. Returning false drops it and closes the connection. */
  onResponse: () => boolean = () => true;
  /** Counts each time a client starts sending after a response. It is exact only for sequential calls. */
  roundTrips = 0;
  sentBytes = 0;
  /** If true, new connections are accepted but never get a response. */
  ignoresNew = false;
  readonly #target: URL;
  readonly #listener: Server;
  readonly #sockets: Set<Socket> = new Set();
  readonly #silent: Set<Socket> = new Set();
  #held: (() => void)[] | undefined;

  private constructor(target: URL, listener: Server, port: number) {
    const url = new URL(target);
    url.port = String(port);
    this.url = url.href;
    this.#target = target;
    this.#listener = listener;
    listener.on("connection", (client) => this.#accept(client));
  }

  static async to(target: string): Promise<RedisProxy> {
    const listener = createServer();
    await new Promise<void>((resolve) => listener.listen(0, "127.0.0.1", resolve));
    const address = listener.address();
    return new RedisProxy(new URL(target), listener, typeof address === "object" && address ? address.port : 0);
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
  holdResponses(): () => void {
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
    const closed = new Promise((resolve) => this.#listener.close(resolve));
    this.cut();
    await closed;
    return () => new Promise((resolve) => this.#listener.listen(Number(port), "127.0.0.1", resolve));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const socket of [...this.#sockets, ...this.#silent]) socket.destroy();
    if (this.#listener.listening) await new Promise((resolve) => this.#listener.close(resolve));
  }

  #accept(client: Socket): void {
    if (this.ignoresNew) {
      this.#silent.add(client.on("error", () => {}));
      return;
    }
    const server = dial(Number(this.#target.port), this.#target.hostname);
    let awaitsRequest = true;
    for (const [socket, other] of [[client, server] as const, [server, client] as const]) {
      this.#sockets.add(socket);
      socket.on("error", () => {});
      socket.once("close", () => {
        this.#sockets.delete(socket);
        other.destroy();
      });
    }
    client.on("data", (data) => {
      if (awaitsRequest) this.roundTrips += 1;
      awaitsRequest = false;
      this.sentBytes += data.length;
      server.write(data);
    });
    server.on("data", (data) => {
      awaitsRequest = true;
      if (this.#held) this.#held.push(() => client.write(data));
      else if (this.onResponse()) client.write(data);
      else client.destroy();
    });
  }
}

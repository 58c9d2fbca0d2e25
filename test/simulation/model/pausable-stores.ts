/** Savers that a test can pause before any of their requests. */
import { randomBytes } from "node:crypto";
import type { Sql } from "postgres";
import postgres from "postgres";
import { plannerSettings } from "../../../adapters/postgres/connection/session-settings.ts";
import { PostgresSaver } from "../../../adapters/postgres/mod.ts";
import { RedisSaver } from "../../../adapters/redis/mod.ts";
import { S3Saver } from "../../../adapters/s3/mod.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { createDatabase } from "../../support/postgres.ts";
import { RestProxy } from "../../support/redis/redis-rest.ts";
import { sharedRedis } from "../../support/redis.ts";
import { MemoryBucket } from "../../support/s3/s3-memory-bucket.ts";

/** Lets a client's requests through, except for a chosen one. */
export class Gate {
  #left = Number.POSITIVE_INFINITY;
  #blockAll = false;
  #reached: () => void = () => {};
  #opened: Promise<void> = Promise.resolve();

  /** Blocks the request that follows `after` others. With `blockAll`, also blocks all later ones. */
  close(after: number, blockAll: boolean): { readonly reached: Promise<void>; readonly open: () => void } {
    let open = () => {};
    this.#left = after;
    this.#blockAll = blockAll;
    this.#opened = new Promise((resolve) => {
      open = resolve;
    });
    const reached = new Promise<void>((resolve) => {
      this.#reached = resolve;
    });
    return { reached, open };
  }

  async pass(): Promise<void> {
    const left = this.#left--;
    if (left === 0) this.#reached();
    if (left === 0 || (left < 0 && this.#blockAll)) await this.#opened;
  }
}

export interface PausingStore extends AsyncDisposable {
  /** Opens a saver with empty caches. */
  open(gate?: Gate): Saver;
}

/** Store factories for consecutive trials. Each trial uses its own thread and run IDs. */
export const stores: Readonly<Record<"s3" | "redis" | "postgres", () => Promise<() => Promise<PausingStore>>>> = {
  async s3() {
    return async () => {
      const objects = new MemoryBucket();
      const open = (gate?: Gate) =>
        new S3Saver({ bucket: "pauses", client: objects.client(gate && (() => gate.pass())) });
      await open().setup();
      // There are no sockets or timers to release, and closing a permanently paused saver would hang.
      return { open, [Symbol.asyncDispose]: async () => {} };
    };
  },
  async redis() {
    const options = { url: await sharedRedis(), prefix: `pauses-${randomBytes(6).toString("hex")}` };
    const direct = new RedisSaver(options);
    await direct.setup();
    return async () => {
      await using stack = new AsyncDisposableStack();
      const proxy = stack.use(await RestProxy.start(options.url));
      const proxied = new RedisSaver({ ...options, url: proxy.url, token: proxy.token });
      stack.defer(() => proxied.close());
      const all = stack.move();
      return {
        open(gate) {
          if (!gate) return direct;
          proxy.onRequest = () => gate.pass().then(() => true);
          return proxied;
        },
        [Symbol.asyncDispose]: () => all.disposeAsync(),
      };
    };
  },
  async postgres() {
    const options = { max: 4, idle_timeout: 1, fetch_types: false, onnotice: () => {}, connection: plannerSettings };
    const sql = postgres(await createDatabase(), options);
    // The timeout is disabled so that a paused statement is not retried.
    const open = (gate?: Gate) =>
      new PostgresSaver({ sql: gate ? withGate(gate, sql) : sql, shareConnections: true, statementTimeoutMs: 0 });
    await open().setup();
    return async () => ({ open, [Symbol.asyncDispose]: async () => {} });
  },
};

/** Wraps the one pool method that the saver uses for its statements. */
function withGate(gate: Gate, sql: Sql): Sql {
  const unsafe = (...all: Parameters<Sql["unsafe"]>) => ({
    values: () => gate.pass().then(() => sql.unsafe(...all).values()),
  });
  return new Proxy(sql, { get: (pool, key) => (key === "unsafe" ? unsafe : Reflect.get(pool, key)) });
}

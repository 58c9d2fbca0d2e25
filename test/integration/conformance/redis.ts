/** The Redis conformance harness. Cases share a server, and each store gets its own key prefix. */
import { randomBytes } from "node:crypto";
import { RedisSaver, type RedisSaverOptions } from "../../../adapters/redis/mod.ts";
import type { OpenOptions } from "../../../src/testing/conformance/conformance-case.ts";
import { sharedRedis } from "../../support/redis.ts";
import type { Harness, HarnessContext } from "./harness.ts";

export const harness: Harness = {
  name: "redis",
  available: () => findMissingDependency(sharedRedis),
  create: async () => redisContext({ url: await sharedRedis() }),
};

export async function findMissingDependency(open: () => Promise<unknown>): Promise<string | undefined> {
  try {
    await open();
    return undefined;
  } catch (error) {
    return (error as Error).message;
  }
}

/** Prefixes are never reused, so the keys need no cleanup. */
export function redisContext(connection: Pick<RedisSaverOptions, "url" | "token" | "durability">): HarnessContext {
  const prefix = `case-${randomBytes(6).toString("hex")}`;
  const clients: RedisSaver[] = [];
  return {
    async open({ store = "main", zone = "", region = "", setup = true }: OpenOptions = {}) {
      const client = new RedisSaver({ ...connection, prefix: `${prefix}-${store}`, zone, region });
      clients.push(client);
      if (setup) await client.setup();
      return client;
    },
    async dispose() {
      for (const client of clients) await client.close();
    },
  };
}

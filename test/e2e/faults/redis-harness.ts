import { RedisSaver } from "../../../adapters/redis/mod.ts";
import { type RedisServer, startRedis, startValkey } from "../../support/redis.ts";
import type { FaultHarness } from "./harness.ts";

export const harness: FaultHarness = harnessOf("redis", startRedis);
export const valkey: FaultHarness = harnessOf("redis on Valkey", startValkey);

function harnessOf(name: string, startServer: () => Promise<RedisServer>): FaultHarness {
  return {
    name,
    async start() {
      const server = await startServer();
      return {
        port: server.port,
        async open(port, store, timeoutMs) {
          const prefix = store.replaceAll(/\W/g, "-");
          return new RedisSaver({ url: `redis://127.0.0.1:${port}`, prefix, timeoutMs });
        },
        crash: () => server.kill(),
        restart: () => server.start(),
        [Symbol.asyncDispose]: () => server[Symbol.asyncDispose](),
      };
    },
  };
}

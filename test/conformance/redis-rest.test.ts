/** P21 over REST: the whole suite through a service that speaks what Upstash's client sends. */
import { afterAll } from "vitest";
import { sharedRedis } from "../support/redis.ts";
import { RestProxy } from "../support/redis-rest.ts";
import { available, redisContext } from "./redis.ts";
import { runSuite } from "./suite.ts";

let proxy: RestProxy | undefined;
afterAll(() => proxy?.[Symbol.asyncDispose]());

const missing = await available(async () => {
  proxy = await RestProxy.before(await sharedRedis());
});

runSuite("redis saver over REST", async () => redisContext({ url: proxy!.url, token: proxy!.token }), missing);

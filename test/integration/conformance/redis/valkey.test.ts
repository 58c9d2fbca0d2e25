/** P21: runs the conformance suite and the settings check on Valkey. */
import { afterAll, expect, test } from "vitest";
import { type RedisServer, startValkey } from "../../../support/redis.ts";
import { available, redisContext } from "../redis.ts";
import { runSuite } from "../run-suite.ts";
import { Stage } from "./fixture.ts";

let server: RedisServer | undefined;
afterAll(() => server?.[Symbol.asyncDispose]());

const missing = await available(async () => {
  server = await startValkey();
});

runSuite("redis saver on Valkey", async () => redisContext({ url: server!.url }), missing);

test.runIf(missing === undefined).each([
  ["maxmemory-policy", "allkeys-lru"],
  ["appendfsync", "everysec"],
])("rejects a Valkey server whose %s is %s", async (setting, value) => {
  await using weak = await startValkey();
  await using stage = await Stage.open(weak.url);
  expect(await stage.ask("INFO", "server")).toContain("server_name:valkey");
  await stage.ask("CONFIG", "SET", setting, value);
  await expect(stage.saver()).rejects.toMatchObject({ code: "FailedPrecondition", details: { setting } });
});

/** P21: runs the conformance suite and the settings check on Valkey. */
import { afterAll, expect, test } from "vitest";
import { type RedisServer, startValkey } from "../../../support/redis.ts";
import { findMissingDependency, redisContext } from "../redis.ts";
import { runSuite } from "../run-suite.ts";
import { RedisFixture } from "./fixture.ts";

let server: RedisServer | undefined;
afterAll(() => server?.[Symbol.asyncDispose]());

const missing = await findMissingDependency(async () => {
  server = await startValkey();
});

runSuite("redis saver on Valkey", async () => redisContext({ url: server!.url }), missing);

test.runIf(missing === undefined).each([
  ["maxmemory-policy", "allkeys-lru"],
  ["appendfsync", "everysec"],
])("rejects a Valkey server whose %s is %s", async (setting, value) => {
  await using weak = await startValkey();
  await using fixture = await RedisFixture.open(weak.url);
  expect(await fixture.command("INFO", "server")).toContain("server_name:valkey");
  await fixture.command("CONFIG", "SET", setting, value);
  await expect(fixture.saver()).rejects.toMatchObject({ code: "FailedPrecondition", details: { setting } });
});

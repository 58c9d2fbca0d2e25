import { expect, test } from "vitest";
import { openStore } from "../../../../../adapters/open-store/open-store-from-url.ts";
import { fromEnvironment, parseUrl } from "../../../../../adapters/redis/connection/config.ts";
import { defaultDurabilityOf } from "../../../../../adapters/redis/durability-levels.ts";
import { RedisSaver } from "../../../../../adapters/redis/mod.ts";
import { invalidField } from "../../../../support/error-matchers.ts";

test("extracts agentmatic_ parameters from a URL and leaves the rest to the client", () => {
  const ours = "agentmatic_prefix=shop&agentmatic_zone=eu&agentmatic_region=eu-west-1&agentmatic_cluster=true";
  expect(parseUrl(`redis://user:p%40ss@host:6380/2?${ours}&agentmatic_durability=everysec`)).toEqual({
    url: "redis://user:p%40ss@host:6380/2",
    prefix: "shop",
    zone: "eu",
    region: "eu-west-1",
    cluster: true,
    durability: "everysec",
  });
  expect(parseUrl("rediss://host")).toEqual({ url: "rediss://host" });
  expect(parseUrl("upstash+https://:tok%2Fen@name.upstash.io?agentmatic_zone=eu")).toEqual({
    url: "https://name.upstash.io",
    token: "tok/en",
    zone: "eu",
  });
});

test.each([
  "http://host",
  "redis:",
  "redis://",
  "upstash+https://host",
  "redis://:secret@host?agentmatic_schema=x",
  "upstash+https://:secret%zz@host",
  "redis://user:secret%zz@host",
  "nonsense",
])("rejects an invalid URL without revealing its credentials: %s", (url) => {
  const parse = () => parseUrl(url);
  expect(parse).toThrow(invalidField("url"));
  expect(parse).not.toThrow("secret");
});

test("rejects a db query parameter, which the client would ignore", () => {
  const parse = () => parseUrl("redis://:secret@host?db=3");
  expect(parse).toThrow(invalidField("url", '"db"'));
  expect(parse).not.toThrow("secret");
});

test("prefers the Upstash REST variables to REDIS_URL, and requires both of them", () => {
  const rest = { UPSTASH_REDIS_REST_URL: "https://name.upstash.io", UPSTASH_REDIS_REST_TOKEN: "token" };
  const tcp = { REDIS_URL: "redis://host" };
  expect(fromEnvironment({ ...rest, ...tcp })).toEqual({ url: "https://name.upstash.io", token: "token" });
  expect(fromEnvironment(tcp)).toEqual({ url: "redis://host" });
  expect(() => fromEnvironment({ ...tcp, UPSTASH_REDIS_REST_URL: rest.UPSTASH_REDIS_REST_URL })).toThrow(
    invalidField("UPSTASH_REDIS_REST_TOKEN"),
  );
  expect(() => fromEnvironment({})).toThrow(invalidField("REDIS_URL", "UPSTASH_REDIS_REST_URL"));
  expect(() => fromEnvironment({ REDIS_URL: "postgres://host" })).toThrow(invalidField("REDIS_URL", "redis://"));
});

test.each([
  ["prefix", { prefix: "a{b}" }],
  ["prefix", { prefix: "" }],
  ["zone", { zone: "EU" }],
  ["region", { region: "eu west" }],
  ["durability", { durability: "sometimes" as "none" }],
  ["timeoutMs", { timeoutMs: 0 }],
  ["token", { token: "x" }],
])("the constructor rejects an invalid %s", (field, options) => {
  expect(() => new RedisSaver({ url: "redis://host", ...options })).toThrow(invalidField(field));
});

test("--store accepts Redis and Upstash URLs, and its errors name the flag", async () => {
  for (const url of ["redis://127.0.0.1:1?agentmatic_prefix=x", "rediss://h", "upstash+https://:token@h"]) {
    const saver = await openStore(url);
    expect([saver.kind, saver.shared]).toEqual(["redis", true]);
    await saver.close();
  }
  await expect(openStore("redis://h?agentmatic_nonsense=1")).rejects.toThrow(
    invalidField("--store", "agentmatic_nonsense"),
  );
  await expect(openStore("upstash+https://h")).rejects.toThrow(invalidField("--store", "token"));
});

test.each([
  ["rediss://clustercfg.shop.abc123.memorydb.eu-west-1.amazonaws.com:6379", "provider"],
  ["rediss://master.shop.abc123.euw1.cache.amazonaws.com:6379", undefined],
  ["rediss://a.memorydb.eu-west-1.amazonaws.com.example.com", undefined],
])("the default durability of %s is %s", (url, expected) => {
  expect(defaultDurabilityOf(url)).toBe(expected);
});

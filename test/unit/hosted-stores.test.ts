/** Settings and errors of hosted stores. No test here opens a connection. */
import { expect, test } from "vitest";
import { openStore } from "../../adapters/open-store/open-store-from-url.ts";
import * as redis from "../../adapters/redis/connection/config.ts";
import { findUnsafeSettings } from "../../adapters/redis/durability-check.ts";
import * as s3 from "../../adapters/s3/connection/config.ts";
import { toSaverError } from "../../adapters/s3/connection/errors.ts";
import * as sqlite from "../../adapters/sqlite/connection/url.ts";

test.each([
  ["rediss://:secret@host:6379", redis.parseUrl],
  ["upstash+https://:token@host", redis.parseUrl],
  ["s3://bucket/prefix", s3.parseUrl],
  ["sqlite:./file.db", sqlite.parseUrl],
])("ignores quotes and whitespace around %s", (url, parse) => {
  for (const given of [`"${url}"\r`, ` '${url}'`, `\uFEFF${url}\n`]) expect(parse(given)).toEqual(parse(url));
});

test("ignores quotes around Upstash's variables", () => {
  const env = { UPSTASH_REDIS_REST_URL: '"https://host"', UPSTASH_REDIS_REST_TOKEN: '"token"' };
  expect(redis.fromEnvironment(env)).toEqual({ url: "https://host", token: "token" });
});

test.each(["redis+sentinel", "rediss-sentinel", "sentinel"])("rejects a %s URL and names Sentinel", async (scheme) => {
  await expect(openStore(`${scheme}://a:26379,b:26379/primary`)).rejects.toMatchObject({
    code: "InvalidArgument",
    message: expect.stringContaining("Sentinel"),
  });
});

test.each([
  ["optimistic-volatile", 1],
  ["vendor-specific", 1],
  ["noeviction", 0],
  ["volatile-ttl", 0],
])("eviction policy %s has %i problems", (policy, count) => {
  expect(findUnsafeSettings(new Map([["maxmemory-policy", policy]]), 0, "everysec")).toHaveLength(count);
});

test.each([
  ["KMS.ThrottlingException", 400, "Unavailable"],
  ["RequestLimitExceeded", 403, "Unavailable"],
  ["XMinioAdminBucketQuotaExceeded", 400, "Unavailable"],
])("S3 error %s (%i) is %s", (name, httpStatusCode, code) => {
  expect(toSaverError({ name, $metadata: { httpStatusCode } }, "PUT").code).toBe(code);
});

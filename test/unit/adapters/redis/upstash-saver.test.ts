import { expect, onTestFinished, test, vi } from "vitest";
import { UpstashSaver } from "../../../../adapters/redis/upstash.ts";
import { storeFormat } from "../../../../src/storage/checkpoint/store-format.ts";
import { invalidField } from "../../../support/error-matchers.ts";

const env = { UPSTASH_REDIS_REST_URL: ' "https://redis.test"\r\n', UPSTASH_REDIS_REST_TOKEN: "\ttoken \n" };

test("fromEnv trims the values of the given environment", async () => {
  const fetch = vi
    .spyOn(globalThis, "fetch")
    .mockResolvedValue(Response.json([{ result: [String(storeFormat), "id", "", ""] }]));
  onTestFinished(() => fetch.mockRestore());
  await using saver = UpstashSaver.fromEnv(env);
  await saver.identity();
  const [url, init] = fetch.mock.calls[0]!;
  expect(url).toBe("https://redis.test/pipeline");
  expect(new Headers(init?.headers).get("authorization")).toBe("Bearer token");
});

test.each(Object.keys(env))("fromEnv reports a blank %s by name", (name) => {
  expect(() => UpstashSaver.fromEnv({ ...env, [name]: " \n" })).toThrow(invalidField(name));
});

// Tests `RedisSaver.fromEnv` without connecting to a server.
import { afterEach, expect, test, vi } from "vitest";
import { RedisSaver } from "../../../../adapters/redis/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";

afterEach(() => vi.unstubAllEnvs());

test.each(["redis://host", "upstash+https://:token@host"])("reads options from REDIS_URL: %s", (url) => {
  vi.stubEnv("UPSTASH_REDIS_REST_URL", undefined);
  vi.stubEnv("REDIS_URL", `${url}?agentmatic_prefix={no}`);
  expect(() => RedisSaver.fromEnv()).toThrow(errorWith("InvalidArgument", { field: "prefix" }));
});

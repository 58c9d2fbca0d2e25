/** P21: runs the conformance suite through a proxy that implements Upstash's REST protocol. */
import { Redis } from "@upstash/redis";
import fc from "fast-check";
import { afterAll, expect, test } from "vitest";
import { jsonLists } from "../../../../adapters/redis/lua/helpers.ts";
import { RestProxy } from "../../../support/redis/redis-rest.ts";
import { sharedRedis } from "../../../support/redis.ts";
import { findMissingDependency, redisContext } from "../redis.ts";
import { runSuite } from "../run-suite.ts";

/** Upstash's cjson reportedly drops nulls. This one fails any script that decodes a null. */
const withoutJsonNull = `
local real = cjson
local cjson = {encode = real.encode, decode = function(json)
  local list = real.decode(json)
  for _, item in ipairs(list) do assert(item ~= real.null, 'decoded a null') end
  return list
end}
`;

let proxy: RestProxy | undefined;
afterAll(() => proxy?.[Symbol.asyncDispose]());

const missing = await findMissingDependency(async () => {
  proxy = await RestProxy.start(await sharedRedis());
  proxy.prelude = withoutJsonNull;
});

runSuite("redis saver over REST", async () => redisContext({ url: proxy!.url, token: proxy!.token }), missing);

test("scripts preserve nulls, and strings that look like them", async () => {
  const redis = new Redis({ url: proxy!.url, token: proxy!.token, automaticDeserialization: false });
  const text = fc.string({ unit: fc.constantFrom(",null", ",false", '"', "\\", "\n", "é") });
  const roundTrips = fc.asyncProperty(text, fc.array(fc.option(text, { freq: 2 })), async (first, rest) => {
    const list = [first, ...rest];
    const json = await redis.eval(`${jsonLists} return encodeList(decodeList(ARGV[1]))`, [], [JSON.stringify(list)]);
    expect(JSON.parse(String(json))).toEqual(list);
  });
  await fc.assert(roundTrips, { seed: 1 });
});

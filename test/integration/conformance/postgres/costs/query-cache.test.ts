/** On workerd, the saver sends no read that Hyperdrive would cache, and its statements keep their meaning. */
import { afterEach, beforeAll, expect, test, vi } from "vitest";
import { bypassQueryCache } from "../../../../../adapters/postgres/connection/bypass-query-cache.ts";
import { RetryingClient } from "../../../../../adapters/postgres/connection/retrying-client.ts";
import { parseUrl } from "../../../../../adapters/postgres/connection/url.ts";
import { displayTitle, saverCases } from "../../../../../src/testing/mod.ts";
import { createDatabase } from "../../../../support/postgres.ts";
import { sampled } from "../../../../support/seed.ts";
import { contextAt } from "../../postgres.ts";

let url: string;
beforeAll(async () => {
  url = `${await createDatabase()}?sslmode=disable`;
});
afterEach(() => void vi.unstubAllGlobals());

test.each(sampled(saverCases, 12).map((testCase) => [displayTitle(testCase), testCase] as const))(
  "%s",
  async (_, testCase) => {
    vi.stubGlobal("navigator", { userAgent: "Cloudflare-Workers" });
    using run = vi.spyOn(RetryingClient.prototype, "run");
    await using stack = new AsyncDisposableStack();
    const context = contextAt(url);
    stack.defer(() => context.dispose());
    await testCase.run({ ...context, raceRounds: 10 });
    const sent = run.mock.calls.map(([statement]) => bypassQueryCache(statement));
    expect(sent.filter((text) => !/random\(\)|\b(INSERT|UPDATE|DELETE|CREATE|ALTER|DROP)\b/.test(text))).toEqual([]);
  },
);

test("Hyperdrive is treated as a transaction pooler", () => {
  expect(parseUrl("postgres://user:password@0123abcd.hyperdrive.local:5432/db?sslmode=disable").pooler).toBe(true);
});

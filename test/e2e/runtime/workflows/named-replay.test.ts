/** Named replay depends on no stack trace or microtask count, so its generated programs pass on every runtime. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { mentioning } from "../../../support/error-matchers.ts";
import { run } from "../../../support/process.ts";
import { bundleHandler, startWorkerd } from "../../../support/runtimes/workerd.ts";
import { runtimes } from "../../../support/runtimes.ts";
import { replayable } from "../../../support/seed.ts";

const passed = { result: ["A", "B", "yes"], crashes: 12 };

test.each(runtimes())("generated programs behave as plain code does on $name", ({ command }) =>
  replayable(async (_random, seed) => {
    const { cmd, args } = command([join(import.meta.dirname, "named-replay-child.ts"), String(seed)]);
    const { code, output } = await run(cmd, args, { timeoutMs: 110_000 });
    expect(output).toContain(JSON.stringify(passed));
    expect(output).toContain(JSON.stringify(["declined", "succeeded", "succeeded"]));
    expect(code).toBe(0);
  }),
);

test("they do so on workerd, where a task without nodejs_compat is refused", () =>
  replayable(async (_random, seed) => {
    const code = await bundleHandler(join(import.meta.dirname, "named-replay-handler.ts"), { nodeCompat: true });
    const check = async (nodeCompat: boolean) => {
      // With this date, `process` has no event methods.
      await using workerd = await startWorkerd(code, {}, { nodeCompat, compatibilityDate: "2025-09-01" });
      return await (await fetch(`${workerd.url}/?seed=${seed}`)).json();
    };
    expect(await check(true)).toEqual(passed);
    expect(await check(false)).toEqual({ error: mentioning("nodejs_compat") });
  }));

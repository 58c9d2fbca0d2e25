import { join } from "node:path";
import { expect, test } from "vitest";
import { run } from "../../../support/process.ts";
import { runtimes } from "../../../support/runtimes.ts";

// Each runtime reports unhandled rejections at other points of its event loop.
test.each(runtimes())("the failure of an unawaited callback fails each of many runs, on $name", async (runtime) => {
  const { cmd, args } = runtime.command([join(import.meta.dirname, "forgotten-failure-child.ts")]);
  const { code, output } = await run(cmd, args);
  expect(output).toContain("real time: 100 of 100 failed");
  expect(output).toContain("virtual time: 100 of 100 failed");
  expect(code).toBe(0);
});

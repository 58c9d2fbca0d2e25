import { join } from "node:path";
import { expect, it } from "vitest";
import { run } from "../../../support/process.ts";
import { runtimes } from "../../../support/runtimes.ts";

it.each(runtimes())("guards the requests of a run with a residency rule on $name", async (runtime) => {
  const { cmd, args } = runtime.command([join(import.meta.dirname, "outbound-guard-child.ts"), runtime.name]);
  const { output } = await run(cmd, args, { timeoutMs: 60_000 });
  expect(output).toContain("all checks passed");
});

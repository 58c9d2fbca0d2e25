import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { run } from "../../../support/process.ts";
import { runtimes } from "../../../support/runtimes.ts";
import { sampled } from "../../../support/seed.ts";

describe.each(sampled(runtimes(), 1))("a refused call that nothing awaits, on $name", (runtime) => {
  const runChild = (scenario: string) => {
    const { cmd, args } = runtime.command([join(import.meta.dirname, "late-call-child.ts"), scenario]);
    return run(cmd, args);
  };

  test.each(["application", "worker"])("does not disturb the %s", async (scenario) => {
    expect(await runChild(scenario)).toMatchObject({ code: 0, output: expect.stringContaining("payments: 2") });
  });

  test("leaves other unhandled rejections fatal", async () => {
    const { code, output } = await runChild("bug");
    expect(output).toContain("payments: 2");
    expect(output).toContain("an unrelated bug");
    expect(code).toBe(1);
  });
});

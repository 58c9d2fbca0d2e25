import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { run } from "../../../support/process.ts";
import { runtimes } from "../../../support/runtimes.ts";

describe.each(runtimes())("a pause or cancellation in a helper that is awaited later, on $name", (runtime) => {
  const runChild = (scenario: string) => {
    const { cmd, args } = runtime.command([join(import.meta.dirname, "early-helper-child.ts"), scenario]);
    return run(cmd, args);
  };

  // Bun calls every listener.
  const scenarios = ["application", "worker", ...(runtime.name === "bun" ? [] : ["strict application"])];

  test.each(scenarios)("does not disturb the %s", async (scenario) => {
    const { code, output } = await runChild(scenario);
    expect(output).toContain("listeners after a run without a pause: 0");
    expect(output.match(/: done/g), output).toHaveLength(5);
    expect(output).toContain("needs-app");
    expect(output).toContain("replay-duplicate-id");
    expect(output).toContain("survived the failures");
    expect(code).toBe(0);
  });

  test.each(["bug", "bug in the last timer", "failed run", "refused run"])(
    "leaves the unhandled rejection of a %s fatal",
    async (scenario) => {
      const { code, output } = await runChild(scenario);
      expect(output).toContain("survived the failures");
      expect(output).toContain("an unrelated bug");
      expect(code).toBe(1);
    },
  );
});

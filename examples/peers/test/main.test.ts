import { join } from "node:path";
import { expect, it } from "vitest";
import { run } from "../../../test/support/process.ts";

const main = join(import.meta.dirname, "..", "main.ts");

it("completes every run after two of five peers are killed", async () => {
  const { code, output } = await run(process.execPath, ["--disable-warning=ExperimentalWarning", main], {
    timeoutMs: 280_000,
  });
  const last = output.trimEnd().split("\n").at(-1)!;
  expect(last, output).toMatch(/^RESULT \{/);
  const result = JSON.parse(last.slice("RESULT ".length)) as Record<string, unknown>;
  expect(result).toMatchObject({ runs: 20, complete: 20, finishedStepsRepeated: 0, takenAfterwards: true });
  // Each run has one step in flight, and one peer may be executing all twenty.
  expect(result.stepsDoneTwice).toBeLessThanOrEqual(20);
  expect(code).toBe(0);
}, 300_000);

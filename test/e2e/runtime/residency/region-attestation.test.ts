import { join } from "node:path";
import { expect, it } from "vitest";
import { run } from "../../../support/process.ts";
import { runtimes } from "../../../support/runtimes.ts";

it.each(runtimes())("verifies a worker's region against its certificate on $name", async (runtime) => {
  const { cmd, args } = runtime.command([join(import.meta.dirname, "region-attestation-child.ts")]);
  const { output } = await run(cmd, args, { timeoutMs: 60_000 });
  const [matching, mismatched] = output.trim().split("\n");
  expect(matching).toBe("eu-west-1");
  expect(mismatched).toMatch(/eu-west-1.*us-east-1/);
});

import { join } from "node:path";
import { expect, it } from "vitest";
import { environment } from "../../../scripts/command.ts";
import { run } from "../../../test/support/process.ts";
import { runtimes } from "../../../test/support/runtimes.ts";

const main = join(import.meta.dirname, "..", "main.ts");

it.each(runtimes())("a backend on $name executes and resumes runs on Deno and Bun workers", async ({ command }) => {
  const { cmd, args } = command([main]);
  const { code, output } = await run(cmd, args, { env: environment(), timeoutMs: 100_000 });
  const last = output.trimEnd().split("\n").at(-1)!;
  expect(last, output).toMatch(/^RESULT \{/);
  const result = JSON.parse(last.slice("RESULT ".length)) as Record<string, unknown>;
  expect(result).toEqual({ small: "succeeded", big: "interrupted", answered: "succeeded", runs: 2 });
  expect(output).toMatch(/^order a1: looked up on (Deno|Bun)/m);
  expect(code).toBe(0);
});

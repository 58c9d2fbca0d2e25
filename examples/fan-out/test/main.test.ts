import { join } from "node:path";
import { expect, it } from "vitest";
import { environment } from "../../../scripts/command.ts";
import { run } from "../../../test/support/process.ts";

it("reads every email once, on all three runtimes, and finds the mass mailings", async () => {
  const main = join(import.meta.dirname, "..", "main.ts");
  const { code, output } = await run(process.execPath, [main], { env: environment(), timeoutMs: 100_000 });
  expect(code, output).toBe(0);
  const shares = [...output.matchAll(/^(\w+) read (\d+) emails/gm)];
  expect(shares.map(([, runtime]) => runtime).sort()).toEqual(["Bun", "Deno", "Node"]);
  expect(shares.reduce((sum, [, , count]) => sum + Number(count), 0)).toBe(6_046);
  expect(output).toMatch(/^364 texts.*\n +15 x "Toners and inkjet cartridges/m);
});

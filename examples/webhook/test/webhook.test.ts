import { join } from "node:path";
import { expect, it } from "vitest";
import { environment } from "../../../scripts/command.ts";
import { run } from "../../../test/support/process.ts";

it("a repeated purchase sends one receipt, and an uninstall stops the sync", async () => {
  const main = join(import.meta.dirname, "..", "main.ts");
  const { code, output } = await run(process.execPath, [main], { env: environment(), timeoutMs: 60_000 });
  expect(output.trimEnd().split("\n").at(-1), output).toBe('RESULT {"forged":401,"receipts":1,"syncsLeft":0}');
  expect(code).toBe(0);
});

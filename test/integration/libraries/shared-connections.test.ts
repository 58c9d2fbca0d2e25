import { join } from "node:path";
import { expect, test } from "vitest";
import { createDatabase } from "../../support/postgres.ts";
import { run } from "../../support/process.ts";
import { runtimes } from "../../support/runtimes.ts";
import { requirePackages } from "../../support/tools.ts";

const timeoutMs = 120_000;

test.each(runtimes())(
  "on $name, an EU run cannot use the backend's open connection to an undeclared host",
  async ({ command }) => {
    const child = join(import.meta.dirname, "shared-connections-child.ts");
    const { cmd, args } = command([child, requirePackages("libraries"), await createDatabase()]);
    const { code, output } = await run(cmd, args, { timeoutMs });
    expect(
      output.split("\n").filter((line) => /^[a-z -]+: \w+$|undici/.test(line)),
      output,
    ).toEqual([
      "fetch: sent",
      "declared socket: sent",
      "accepted socket: sent",
      "upgraded socket: sent",
      "logger: sent",
      "custom saver: sent",
      "pool from before the guard: ResidencyViolation",
      "warm pool: ResidencyViolation",
      "checked-out client: ResidencyViolation",
      "store and logger: open",
      "rows: backend",
    ]);
    expect(code).toBe(0);
  },
  timeoutMs,
);

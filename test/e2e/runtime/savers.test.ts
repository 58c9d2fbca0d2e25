/** Each runtime has its own encryption and compression implementation, and must read what the others wrote. */

import { cpSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { secret } from "../../fixtures/savers/secrets-graph.ts";
import { raiseToReleasedFormat } from "../../support/migrate.ts";
import { run } from "../../support/process.ts";
import { runtimes } from "../../support/runtimes.ts";

const fixtures = join(import.meta.dirname, "../../fixtures/savers");
let folder = "";

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-savers-"));
  cpSync(join(fixtures, "encrypted-1.db"), join(folder, "store.db"));
  await raiseToReleasedFormat(join(folder, "store.db"));
});
afterAll(() => rm(folder, { recursive: true, force: true }));

describe("an encrypted and compressed store", () => {
  const edits: number[] = [];

  it.each(runtimes().map((runtime) => [runtime.name, runtime] as const))(
    "is readable and writable on %s",
    async (_, runtime) => {
      const { cmd, args } = runtime.command([join(fixtures, "read.ts"), join(folder, "store.db")]);
      const { code, output } = await run(cmd, args);
      expect(code, output).toBe(0);
      edits.push(secret("edited").length * 500);
      const result = JSON.parse(output.trim().split("\n").at(-1)!) as Record<string, unknown>;
      const pieces = Array.from({ length: 80 }, () => secret("pieces").length);
      expect(result).toEqual({
        lengths: [
          `got ${secret("answer")}`.length,
          secret("written").length * 300,
          ...pieces,
          `82 entries and ${secret("pieces")}`.length,
          secret("edited").length,
          ...edits,
        ],
        error: expect.objectContaining({ code: "NodeFailed", message: expect.stringContaining(secret("thrown")) }),
        codes: ["ok", ...Array.from({ length: 5 }, () => "DataLoss")],
      });
    },
  );
});

import { copyFileSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { root } from "../../support/imports.ts";
import { run } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";

test("a command does not migrate an earlier release's SQLite file, even if the project calls setup()", async () => {
  const config = `export * from ${JSON.stringify(join(import.meta.dirname, "self-setup-config.ts"))};`;
  const cwd = createProject({ "agentmatic.config.mjs": config });
  const [fixture, path] = [join(root, "test/fixtures/sqlite/format-4.db"), join(cwd, "store.db")];
  copyFileSync(fixture, path);
  const options = { cwd, env: { STORE: `sqlite://${path}` }, timeoutMs: 60_000 };
  const { output } = await run(process.execPath, [join(root, "bin/agentmatic.ts"), "keys", "status"], options);
  expect(output).toContain("--migrate --stopped");
  // Opening the file may change its journal mode, which is in the first 100 bytes.
  expect(readFileSync(path).subarray(100).equals(readFileSync(fixture).subarray(100))).toBe(true);
});

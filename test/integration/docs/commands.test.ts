import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { exampleNames } from "../../../scripts/tools.ts";
import { root } from "../../support/imports.ts";

it.each(exampleNames())("examples/%s is started by a command that installs what it needs first", (name) => {
  const text = readFileSync(join(root, "examples", name, "README.md"), "utf8");
  const [command] = /^(npm|node) .*?(?= {2}|$)/m.exec(text) ?? [];
  expect(["npm start", `npm run example ${name}`]).toContain(command);
});

it("rejects an unknown example and lists the available ones", () => {
  const { status, stderr } = spawnSync(process.execPath, [join(root, "scripts", "example.ts"), "none"]);
  expect(status).toBe(2);
  expect(String(stderr)).toMatch(/\bnone\b/);
  expect(String(stderr)).toContain("peers");
});

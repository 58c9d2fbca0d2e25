import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { root } from "../../support/imports.ts";
import { run } from "../../support/process.ts";
import { requireProgram } from "../../support/tools.ts";

const workflows = globSync(".github/workflows/*.yml", { cwd: root });

it("the GitHub workflows pass actionlint", async () => {
  const { path } = requireProgram("actionlint", "actionlint");
  expect(await run(path, workflows, { cwd: root })).toMatchObject({ code: 0, output: "" });
});

it("the workflows run every test script", () => {
  const read = (path: string) => readFileSync(join(root, path), "utf8");
  const scripts = Object.keys(JSON.parse(read("package.json")).scripts).filter((name) => name.startsWith("test:"));
  expect(workflows.flatMap((path) => read(path).match(/(?<=script: )\S+/g) ?? []).sort()).toEqual(scripts.sort());
});

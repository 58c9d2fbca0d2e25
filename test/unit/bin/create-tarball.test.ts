import { execFileSync } from "node:child_process";
import { readFileSync, utimesSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { createTarball } from "../../../bin/init/create-tarball.ts";
import { createProject } from "../../support/project.ts";

test("packs long paths, and gives the same bytes for the same files", () => {
  const longPath = `docs/${"d".repeat(160)}/${"f".repeat(120)}.md`;
  const folder = createProject({ "copy/package.json": "{}", [`copy/${longPath}`]: "text" });
  const [first, second] = [join(folder, "first.tgz"), join(folder, "second.tgz")];
  createTarball(join(folder, "copy"), first);
  utimesSync(join(folder, "copy/package.json"), 1, 1);
  createTarball(join(folder, "copy"), second);
  expect(readFileSync(second)).toEqual(readFileSync(first));
  expect(execFileSync("tar", ["-xzOf", first, `package/${longPath}`], { encoding: "utf8" })).toBe("text");
});

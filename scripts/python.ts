// Installs tools/python/requirements.txt from PyPI into the conda environment beside it.
import { execFileSync } from "node:child_process";
import { copyFileSync, existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "./command.ts";

const requirements = join(root, "tools/python/requirements.txt");
const stamp = join(root, "tools/python/root/.requirements");
const python = join(root, "tools/python/root/bin/python");

/** Returns the interpreter if it has the pinned packages. */
export function findPython(): string | undefined {
  return existsSync(stamp) && readFileSync(stamp).equals(readFileSync(requirements)) ? python : undefined;
}

export function installPythonPackages(): void {
  if (findPython()) return;
  const flags = ["--quiet", "--no-deps", "--no-compile", "--only-binary=:all:"];
  execFileSync(python, ["-m", "pip", "install", ...flags, "--requirement", requirements], { stdio: "pipe" });
  copyFileSync(requirements, stamp);
}

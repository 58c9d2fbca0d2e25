// Installs tools/NAME/requirements.txt from PyPI into the conda environment beside it.
import { execFileSync } from "node:child_process";
import { copyFileSync, existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../command.ts";

/** Returns a tool's interpreter if it has the pinned packages. */
export function findPython(tool = "python"): string | undefined {
  const { requirements, stamp, python } = pathsOf(tool);
  return existsSync(stamp) && readFileSync(stamp).equals(readFileSync(requirements)) ? python : undefined;
}

export function installPythonPackages(tool: string): void {
  if (findPython(tool)) return;
  const { requirements, stamp, python } = pathsOf(tool);
  const flags = ["--quiet", "--no-deps", "--no-compile", "--only-binary=:all:"];
  execFileSync(python, ["-m", "pip", "install", ...flags, "--requirement", requirements], { stdio: "pipe" });
  copyFileSync(requirements, stamp);
}

function pathsOf(tool: string): Record<"requirements" | "stamp" | "python", string> {
  const folder = join(root, "tools", tool);
  return {
    requirements: join(folder, "requirements.txt"),
    stamp: join(folder, "root/.requirements"),
    python: join(folder, "root/bin/python"),
  };
}

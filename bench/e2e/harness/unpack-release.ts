import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, readFileSync, rmSync } from "node:fs";
import { basename, join } from "node:path";
import { root } from "../../../scripts/command.ts";

/** A built package to measure beside this tree. */
export interface Release {
  readonly version: string;
  readonly folder: string;
}

/** Extracts the output of `npm pack` inside this checkout, so that both packages use the same dependencies. */
export function unpackRelease(tarball: string): Release {
  if (!existsSync(tarball))
    throw new Error(`--against needs a package's tarball, but ${tarball} does not exist. Create one with npm pack.`);
  const folder = join(root, ".agentmatic", "releases-to-measure", basename(tarball));
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder, { recursive: true });
  execFileSync("tar", ["--extract", "--file", tarball, "--directory", folder, "--strip-components=1"]);
  return { version: JSON.parse(readFileSync(join(folder, "package.json"), "utf8")).version, folder };
}

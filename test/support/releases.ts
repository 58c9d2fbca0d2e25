/** The released versions, whose sources come from this repository's history. */
import { AsyncLocalStorage } from "node:async_hooks";
import { execFileSync, spawnSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, renameSync, rmSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { withInstallLock } from "../../scripts/install/install-lock.ts";
import { npmCommand } from "../../scripts/install/locked.ts";
import { root } from "./imports.ts";

const commits = {
  "0.1.0": "e90907ec14f8da266cf138a7f99bd1d8ade1d5c5",
  "0.2.0": "892e0b954fc8ab80d0e76b2cbf0ad5b72c06af40",
  "0.3.0": "81ba2af588d9334bf426cd1952039f71058a24ed",
  "0.4.0": "0deed194c36e8a8bb4b52c22dda42905e75d4956",
  "0.5.0": "b830cb87109250b7b7e6e00869028b44fd538281",
  "0.6.0": "997f1282082f3fbb1a5ced17d3ded398111965d6",
  "0.7.0": "315b734f7a72d346a78ca9611677681a173bb83a",
  "0.8.0": "8a28d5e43593d643450d5004aca8a1bff4098b3c",
} as const;

export type Release = keyof typeof commits;

/** Oldest first. */
export const releases = Object.keys(commits) as readonly Release[];

/** The latest release, from which most users upgrade. */
export const previousRelease: Release = releases.at(-1)!;

/** Inside the repository, so that a release finds its dependencies in this checkout's node_modules. */
const releasesFolder = join(root, ".agentmatic", "releases");

/** Returns the folder of a release's unmodified sources, which all tests share. */
export function checkoutRelease(release: Release): string {
  const folder = join(releasesFolder, release);
  completeAppRegistry();
  withInstallLock(`release-${release}`, () => {
    if (!existsSync(folder)) renameSync(extractRelease(release), folder);
  });
  return folder;
}

/** Returns the folder of a release's npm package, which its own scripts have built and packed. It lacks only the console. */
export function unpackRelease(release: Release): string {
  const folder = join(releasesFolder, `${release}-package`);
  withInstallLock(`release-${release}-package`, () => {
    if (existsSync(folder)) return;
    const cwd = extractRelease(release);
    symlinkSync(join(root, "node_modules"), join(cwd, "node_modules"));
    // This build checks no types, which may have changed in this checkout's dependencies.
    const build = `const { ok, output } = await (await import("./scripts/build.ts")).buildIfNeeded();
      if (!ok) throw new Error(output);`;
    execFileSync(process.execPath, ["--input-type=module", "--eval", build], { cwd, stdio: "pipe" });
    const [npm, ...args] = npmCommand();
    execFileSync(npm, [...args, "pack", "--ignore-scripts", "--silent"], { cwd });
    execFileSync("tar", ["-xzf", `agentmatic-${release}.tgz`], { cwd });
    renameSync(join(cwd, "package"), folder);
    rmSync(cwd, { recursive: true });
  });
  return folder;
}

/** All copies of the package in a process share one registry of apps, from which releases up to 0.8 take a function. */
function completeAppRegistry(): void {
  const globals = globalThis as Record<symbol, { outsideRequest?: unknown; [field: string]: unknown } | undefined>;
  const key = Symbol.for("agentmatic.apps");
  globals[key] ??= { apps: new Map(), evaluations: 0 };
  globals[key].outsideRequest ??= AsyncLocalStorage.snapshot();
}

/** Extracts a release into a new folder, so that an interrupted extraction leaves no partial checkout. */
function extractRelease(release: Release): string {
  const commit = commits[release];
  if (spawnSync("git", ["cat-file", "-e", commit], { cwd: root }).status !== 0)
    throw new Error(`Release ${release} is commit ${commit}, which this clone lacks. Run "git fetch --unshallow".`);
  mkdirSync(releasesFolder, { recursive: true });
  const folder = mkdtempSync(join(releasesFolder, `${release}-`));
  const archive = join(folder, "release.tar");
  execFileSync("git", ["archive", "--output", archive, commit], { cwd: root });
  execFileSync("tar", ["-xf", archive], { cwd: folder });
  rmSync(archive);
  return folder;
}

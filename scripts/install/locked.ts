// Installs folders that have their own lock file, which keeps large dependencies out of the root `npm ci`.
import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, lstatSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";

/** The lock file fields that this script reads. */
interface Lock {
  packages: Readonly<
    Record<string, { optionalDependencies?: Readonly<Record<string, string>>; os?: string[]; cpu?: string[] }>
  >;
}

/** Runs `npm ci --ignore-scripts` in `folder` unless it is up to date. Throws with npm's output on failure. */
export function installLocked(folder: string, what: string): void {
  if (isInstalled(folder)) return;
  // `npm ci` would empty the link's target, which other checkouts may be using.
  if (lstatSync(join(folder, "node_modules"), { throwIfNoEntry: false })?.isSymbolicLink()) {
    throw new Error(`${folder}/node_modules links to an outdated installation. Update the target or remove the link.`);
  }
  console.error(`Installing ${what}`);
  const [command, ...first] = npmCommand();
  const result = spawnSync(command, [...first, "ci", "--ignore-scripts", "--no-audit", "--no-fund"], {
    cwd: folder,
    env: cleanEnv(),
    encoding: "utf8",
    stdio: ["ignore", "pipe", "pipe"],
  });
  if (result.error) throw new Error(`npm could not be run (${result.error.message}); is it in PATH?`);
  if (result.status !== 0) throw new Error(`npm ci failed in ${folder}:\n${result.stderr}${result.stdout}`);
  const missing = missingBinaries(folder);
  if (missing.length > 0) throw new Error(`npm could not download ${missing.join(" and ")}`);
  // npm does not create node_modules if there are no dependencies.
  mkdirSync(join(folder, "node_modules"), { recursive: true });
  writeFileSync(stampFile(folder), lockHash(folder));
}

/** Returns whether node_modules matches the current lock file. */
export function isInstalled(folder: string): boolean {
  return existsSync(stampFile(folder)) && readFileSync(stampFile(folder), "utf8") === lockHash(folder);
}

/** Returns the command line of the npm that started this script, or of the one in PATH. */
export function npmCommand(): [string, ...string[]] {
  const running = process.env.npm_execpath;
  if (running && basename(running) === "npm-cli.js") return [process.execPath, running];
  return ["npm"];
}

// npm reports success even if it fails to download an optional package.
function missingBinaries(folder: string): string[] {
  const { packages } = JSON.parse(readFileSync(join(folder, "package-lock.json"), "utf8")) as Lock;
  return Object.keys(packages[""]?.optionalDependencies ?? {}).filter((name) => {
    const { os, cpu } = packages[`node_modules/${name}`] ?? {};
    const isOurs = os?.includes(process.platform) && cpu?.includes(process.arch);
    return isOurs && !existsSync(join(folder, "node_modules", name));
  });
}

function stampFile(folder: string): string {
  return join(folder, "node_modules", ".locked");
}

function lockHash(folder: string): string {
  return createHash("sha256")
    .update(readFileSync(join(folder, "package-lock.json")))
    .digest("hex");
}

// npm passes the root package's settings to scripts, which would point a nested npm at the wrong package.
function cleanEnv(): NodeJS.ProcessEnv {
  return Object.fromEntries(
    Object.entries(process.env).filter(
      ([name]) => !/^npm_(package|lifecycle|config_(local_prefix|dry_run|global$))/.test(name),
    ),
  );
}

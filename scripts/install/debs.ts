// Unpacks Debian packages into tools/NAME/root. This needs no root access and does not change the system.
import { spawnSync } from "node:child_process";
import { chmodSync, existsSync, mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync } from "node:fs";
import { delimiter, join } from "node:path";

export interface Program {
  path: string;
  /** Environment variables that let the executable find its shared libraries. */
  env: Record<string, string>;
}

/** Downloads and unpacks `packages` unless `folder`/root exists. Throws if apt-get or dpkg-deb is missing or fails. */
export function unpackDebs(folder: string, packages: readonly string[], what: string): void {
  const root = join(folder, "root");
  if (existsSync(root)) return;
  console.error(`Installing ${what} with apt-get`);
  mkdirSync(folder, { recursive: true });
  const work = mkdtempSync(join(folder, "debs-"));
  try {
    runOrThrow("apt-get", ["-q", "download", ...packages], work);
    const unpacked = join(work, "root");
    for (const name of readdirSync(work)) runOrThrow("dpkg-deb", ["-x", name, unpacked], work);
    // Servers may run under another account, which needs read access.
    chmodSync(unpacked, 0o755);
    renameSync(unpacked, root);
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
}

/** Returns `packages` and their dependencies, except those already installed on this system. */
export function withDependencies(packages: readonly string[]): string[] {
  const plan = runOrThrow("apt-get", ["--simulate", "--no-install-recommends", "install", ...packages]);
  return [...plan.matchAll(/^Inst (\S+)/gm)].map(([, name]) => name!);
}

/** Looks for an executable in a tool's folder, then in PATH. */
export function findProgram(folder: string, name: string): Program | undefined {
  const root = join(folder, "root");
  // usr/bin/chromium only launches the system's copy, so usr/lib comes first. conda-forge packages use bin.
  for (const directory of ["usr/lib/chromium", "usr/sbin", "usr/bin", "bin"]) {
    const path = join(root, directory, name);
    if (existsSync(path)) return { path, env: { LD_LIBRARY_PATH: libraries(root) } };
  }
  const directories = [...(process.env.PATH ?? "").split(delimiter), "/usr/sbin"];
  const found = directories.map((directory) => join(directory, name)).find((path) => existsSync(path));
  return found === undefined ? undefined : { path: found, env: {} };
}

/** Builds a library path from `usr/lib`, `lib` and their architecture folders, such as `x86_64-linux-gnu`. */
function libraries(root: string): string {
  const bases = [join(root, "usr", "lib"), join(root, "lib")].filter((base) => existsSync(base));
  const below = bases.flatMap((base) => {
    const names = readdirSync(base).filter((name) => name.includes("-linux-"));
    // libpulse needs a library from this subfolder, but only searches the system location by itself.
    return names.flatMap((name) => [join(base, name), join(base, name, "pulseaudio")]);
  });
  return [...bases, ...below].join(delimiter);
}

/** Returns stdout. */
function runOrThrow(program: string, args: readonly string[], cwd?: string): string {
  const result = spawnSync(program, args, { cwd, encoding: "utf8" });
  if (result.error) throw new Error(`${program} could not be run: ${result.error.message}`);
  if (result.status !== 0) throw new Error(`${program} ${args.join(" ")} failed:\n${result.stderr}`);
  return result.stdout;
}

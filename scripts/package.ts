// Checks the npm tarball: publint validates the manifest, and attw validates type resolution.

import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { buildIfNeeded } from "./build.ts";
import { buildConsole } from "./build-console.ts";
import { allOf, command, type Outcome, root } from "./command.ts";
import { npmCommand } from "./install/locked.ts";

// The checkers are installed in tools/package, so the types used here are declared by hand.
interface Publint {
  publint(options: { strict: boolean; pack: { tarball: ArrayBuffer } }): Promise<{ messages: unknown[]; pkg: object }>;
}
interface PublintUtils {
  formatMessage(message: unknown, pkg: object, options: { color: boolean }): string | undefined;
}
interface Attw {
  createPackageFromTarballData(tarball: Uint8Array): unknown;
  checkPackage(pkg: unknown): Promise<{ types: unknown; problems?: Problem[] }>;
}
interface Problem {
  kind: string;
  entrypoint?: string;
  resolutionKind?: string;
}

/** Packs the package into `folder` and returns the tarball's path. Throws with npm's output on failure. */
export async function pack(folder: string): Promise<string> {
  const built = allOf([await buildConsole(), await buildIfNeeded()]);
  if (!built.ok) throw new Error(`The package could not be built: ${built.output}`);
  const [npm, ...first] = npmCommand();
  const args = [...first, "pack", "--ignore-scripts", "--silent", "--pack-destination", folder];
  const { ok, output } = await command(npm, args);
  const name = output.trim().split("\n").at(-1) ?? "";
  if (!ok || !name.endsWith(".tgz")) throw new Error(`npm pack failed: ${output}`);
  return join(folder, name);
}

export async function checkPackage(): Promise<Outcome> {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-pack-"));
  try {
    const tarball = readFileSync(await pack(folder));
    const complaints = [...(await lintManifest(tarball)), ...(await lintTypes(tarball))];
    return { ok: complaints.length === 0, output: complaints.map((line) => `${line}\n`).join("") };
  } catch (error) {
    return { ok: false, output: `${(error as Error).message}\n` };
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

async function lintManifest(tarball: Uint8Array): Promise<string[]> {
  const { publint } = await load<Publint>("publint");
  const { formatMessage } = await load<PublintUtils>("publint/utils");
  const { messages, pkg } = await publint({ strict: true, pack: { tarball: new Uint8Array(tarball).buffer } });
  return messages.map(
    (message) => `publint: ${formatMessage(message, pkg, { color: false }) ?? JSON.stringify(message)}`,
  );
}

async function lintTypes(tarball: Uint8Array): Promise<string[]> {
  const attw = await load<Attw>("@arethetypeswrong/core");
  const { types, problems = [] } = await attw.checkPackage(attw.createPackageFromTarballData(new Uint8Array(tarball)));
  if (!types) return ["attw: the package has no types"];
  // The package is ESM-only, so CommonJS and node10 resolution do not apply.
  const ignored = ["node10", "node16-cjs"];
  return problems
    .filter(({ resolutionKind }) => !ignored.includes(resolutionKind ?? ""))
    .map((problem) => `attw: ${JSON.stringify(problem)}`);
}

async function load<T>(name: string): Promise<T> {
  const from = createRequire(join(root, "tools", "package", "package.json"));
  return (await import(pathToFileURL(from.resolve(name)).href)) as T;
}

/** Detects a project's package manager, and knows how each one installs production dependencies. */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { readTextFile } from "../../adapters/host/config/read-text-file.ts";
import type { RuntimeName } from "../../adapters/host/create-runtime.ts";
import type { LocalPackage, Manifest } from "./package-layout.ts";

export type PackageManagerName = "npm" | "pnpm" | "yarn" | "bun" | "deno";

export interface Installation {
  /** The lockfile's text, if there is one. */
  readonly lock: string | undefined;
  /** From the `packageManager` or `devEngines` field. */
  readonly version: string | undefined;
  /** npm and npx refuse to run in a project whose `devEngines` names another package manager, as after `pnpm init`. */
  readonly hasDevEngines: boolean;
  readonly omitDevelopment: boolean;
  readonly localPackages: readonly LocalPackage[];
}

interface PackageManager {
  readonly runtime: RuntimeName;
  readonly lockfiles: readonly string[];
  /** Files that identify the package manager before the first installation, and that it reads. */
  readonly configFiles: readonly string[];
  installCommand(installation: Installation): string;
}

/** In order of precedence. pnpm and Yarn run through npx, because Node images have no Corepack from version 25. */
export const packageManagers: Readonly<Record<PackageManagerName, PackageManager>> = {
  npm: {
    runtime: "node",
    lockfiles: ["package-lock.json", "npm-shrinkwrap.json"],
    configFiles: [],
    installCommand: ({ lock, omitDevelopment }) =>
      words("npm", lock === undefined ? "install" : "ci", omitDevelopment && "--omit=dev", "--no-audit --no-fund"),
  },
  pnpm: {
    runtime: "node",
    lockfiles: ["pnpm-lock.yaml"],
    configFiles: ["pnpm-workspace.yaml", ".pnpmfile.cjs", ".pnpmfile.mjs"],
    installCommand: pnpmInstallCommand,
  },
  yarn: {
    runtime: "node",
    lockfiles: ["yarn.lock"],
    configFiles: [".yarnrc", ".yarnrc.yml", ".yarn"],
    installCommand: yarnInstallCommand,
  },
  bun: {
    runtime: "bun",
    lockfiles: ["bun.lock", "bun.lockb"],
    configFiles: ["bunfig.toml"],
    installCommand: ({ lock, omitDevelopment }) =>
      words("bun install", lock !== undefined && "--frozen-lockfile", omitDevelopment && "--production"),
  },
  deno: {
    runtime: "deno",
    lockfiles: ["deno.lock"],
    configFiles: ["deno.json", "deno.jsonc"],
    installCommand: ({ lock, omitDevelopment }) =>
      words("deno install --node-modules-dir=auto", lock !== undefined && "--frozen", omitDevelopment && "--prod"),
  },
};

export const packageManagerNames = Object.keys(packageManagers) as readonly PackageManagerName[];

/** A lockfile decides. With several or none, the manifest and the configuration files do. */
export function detectPackageManager(root: string, manifest: Manifest): PackageManagerName {
  const locked = packageManagerNames.filter((name) => readLockfile(root, name));
  const candidates = locked.length > 0 ? locked : packageManagerNames;
  const scripts = Object.values(manifest.scripts ?? {}).filter((script) => script.includes("agentmatic"));
  return (
    candidates.find((name) => manifest.packageManager?.startsWith(`${name}@`)) ??
    candidates.find((name) => findDevEngine(manifest, name)) ??
    candidates.find((name) => scripts.some((script) => script.startsWith(`${name} `))) ??
    locked[0] ??
    candidates.find((name) => packageManagers[name].configFiles.some((file) => existsSync(join(root, file)))) ??
    "npm"
  );
}

export function readLockfile(root: string, manager: PackageManagerName): { name: string; text: string } | undefined {
  const name = packageManagers[manager].lockfiles.find((file) => existsSync(join(root, file)));
  if (name === undefined) return undefined;
  // Bun's older lock file is binary.
  return { name, text: name === "bun.lockb" ? readFileSync(join(root, name), "utf8") : readTextFile(join(root, name)) };
}

/** For a range, returns its first version. */
export function declaredVersion(manifest: Manifest, manager: PackageManagerName): string | undefined {
  return (
    new RegExp(`^${manager}@(\\d[\\w.-]*)`).exec(manifest.packageManager ?? "")?.[1] ??
    /\d+(\.\d+){0,2}(-[\w.]+)?/.exec(findDevEngine(manifest, manager)?.version ?? "")?.[0]
  );
}

function findDevEngine({ devEngines }: Manifest, manager: PackageManagerName) {
  return [devEngines?.packageManager ?? []].flat().find(({ name }) => name === manager);
}

function pnpmInstallCommand(installation: Installation): string {
  const { lock, version: declared, omitDevelopment } = installation;
  const locked = /^ +packageManagerDependencies:\s.*?^ +pnpm:\s+specifier: [^\n]*\s+version: (\d[\w.-]*)/ms.exec(
    lock ?? "",
  )?.[1];
  const version = locked ?? declared ?? (/^lockfileVersion: '6/.test(lock ?? "") ? 8 : 10);
  const pnpm = npx(`pnpm@${version}`, "pnpm", installation);
  return words(pnpm, "install", lock !== undefined && "--frozen-lockfile", omitDevelopment && "--prod");
}

function yarnInstallCommand(installation: Installation): string {
  const { lock, version: declared, omitDevelopment, localPackages } = installation;
  // Yarn's entries for these depend on the project's location, or on files that the image leaves out. It must be free to
  // update them, and still installs every other package as locked.
  const isFrozen = lock !== undefined && !localPackages.some((found) => found.hasAbsoluteSpec || found.manifest);
  const version = declared ?? (lock?.includes("\n__metadata:") ? "4" : "1");
  const major = Number.parseInt(version, 10);
  if (major === 1) {
    const yarn = npx(`yarn@${version}`, "yarn", installation);
    return words(yarn, "install", isFrozen && "--frozen-lockfile", omitDevelopment && "--production");
  }
  // Workers start without Yarn, so they cannot use Plug'n'Play.
  const yarn = `YARN_NODE_LINKER=node-modules ${npx(`@yarnpkg/cli-dist@${version}`, "yarn", installation)}`;
  const install = words(yarn, "install", isFrozen && "--immutable");
  return words(install, omitDevelopment && major >= 4 && `&& ${yarn} workspaces focus --all --production`);
}

/** With another prefix, npx does not check the project's `devEngines`, and needs the path of its registry settings. */
function npx(spec: string, program: string, { hasDevEngines }: Installation): string {
  return words("npx --yes", hasDevEngines && '--prefix "$HOME" --userconfig .npmrc', `--package ${spec}`, program);
}

function words(...parts: readonly (string | false)[]): string {
  return parts.filter(Boolean).join(" ");
}

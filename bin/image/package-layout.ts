/** Finds the manifests, workspace members and local dependencies that an installation needs. */
import { existsSync, globSync, statSync } from "node:fs";
import { basename, dirname, isAbsolute, join, relative, resolve, sep } from "node:path";
import { parseJSONC, parseYAML } from "confbox";
import { readTextFile } from "../../adapters/host/config/read-text-file.ts";
import { AgentmaticError } from "../../src/errors.ts";

type Dependencies = Readonly<Record<string, string>>;

/** The fields of a folder's package.json, deno.json and pnpm-workspace.yaml, merged. */
interface DevEngine {
  readonly name?: string;
  /** A version range. */
  readonly version?: string;
}

export interface Manifest {
  readonly name?: string;
  readonly version?: string;
  readonly files?: readonly string[];
  readonly packageManager?: string;
  readonly devEngines?: { readonly packageManager?: DevEngine | readonly DevEngine[] };
  readonly scripts?: Readonly<Record<string, string>>;
  readonly dependencies?: Dependencies;
  readonly devDependencies?: Dependencies;
  readonly optionalDependencies?: Dependencies;
  readonly overrides?: object;
  readonly resolutions?: Dependencies;
  readonly pnpm?: { readonly overrides?: Dependencies };
  readonly imports?: Readonly<Record<string, unknown>>;
  readonly links?: readonly string[];
  readonly workspaces?: string[] | { readonly packages?: string[] };
  readonly workspace?: string[] | { readonly members?: string[] };
  readonly packages?: string[];
}

/** A tarball or folder that a manifest refers to by its path. */
export interface LocalPackage {
  readonly path: string;
  readonly spec: string;
  readonly hasAbsoluteSpec: boolean;
  /** Undefined for a tarball. */
  readonly manifest: Manifest | undefined;
}

export const denoConfigFiles: readonly string[] = ["deno.json", "deno.jsonc"];
const manifestFiles = ["package.json", "pnpm-workspace.yaml", ...denoConfigFiles];

export function hasManifest(folder: string): boolean {
  return manifestFiles.some((name) => existsSync(join(folder, name)));
}

/** @throws `FailedPrecondition` if a file cannot be parsed. */
export function readManifest(folder: string): Manifest {
  const paths = manifestFiles.map((name) => join(folder, name)).filter((path) => existsSync(path));
  return Object.assign({}, ...paths.map(parseManifestFile));
}

/** Returns the root of the workspace that `folder` is a member of, or else `folder`. */
export function findWorkspaceRoot(folder: string): string {
  return ancestors(dirname(folder)).find((parent) => workspaceMembers(parent).includes(folder)) ?? folder;
}

export function workspaceMembers(root: string): string[] {
  const { workspaces, workspace, packages } = readManifest(root);
  const patterns = [
    ...(Array.isArray(workspaces) ? workspaces : (workspaces?.packages ?? [])),
    ...(Array.isArray(workspace) ? workspace : (workspace?.members ?? [])),
    ...(Array.isArray(packages) ? packages : []),
  ];
  const exclude = (path: string) => basename(path) === "node_modules";
  const expand = (pattern: string) => globSync(pattern, { cwd: root, exclude }).map((path) => resolve(root, path));
  const excluded = patterns.flatMap((pattern) => (pattern.startsWith("!") ? expand(pattern.slice(1)) : []));
  const included = patterns.filter((pattern) => !pattern.startsWith("!")).flatMap(expand);
  return included.filter((folder) => folder !== root && !excluded.includes(folder) && hasManifest(folder));
}

/** Lists the local packages that the projects in `folders` depend on, directly or through each other. */
export function findLocalPackages(folders: readonly string[]): LocalPackage[] {
  const found = new Map<string, LocalPackage>();
  const visited = new Set(folders);
  for (const folder of visited) {
    for (const spec of localSpecs(readManifest(folder), { withDevelopment: folders.includes(folder) })) {
      const target = spec.replace(/^(file|link|portal):(\/\/(?=\/))?/, "");
      const path = resolve(folder, target);
      const isFolder = statSync(path, { throwIfNoEntry: false })?.isDirectory();
      const hasAbsoluteSpec = isAbsolute(target) || found.get(path)?.hasAbsoluteSpec === true;
      found.set(path, { path, spec, hasAbsoluteSpec, manifest: isFolder ? readManifest(path) : undefined });
      if (isFolder) visited.add(path);
    }
  }
  return [...found.values()];
}

/** Lists `folder` and its parents, nearest first. */
export function ancestors(folder: string): string[] {
  return folder === dirname(folder) ? [folder] : [folder, ...ancestors(dirname(folder))];
}

/** A folder contains itself. */
export function contains(folder: string, path: string): boolean {
  return ancestors(path).includes(folder);
}

export function relativePosix(from: string, to: string): string {
  return relative(from, to).split(sep).join("/");
}

function localSpecs(manifest: Manifest, { withDevelopment }: { withDevelopment: boolean }): string[] {
  const { dependencies, optionalDependencies, devDependencies, overrides, resolutions, pnpm, links = [] } = manifest;
  // Package managers check development dependencies against the lockfile even when they omit them.
  const development = withDevelopment ? [devDependencies, overrides, resolutions, pnpm?.overrides] : [];
  const specs = [dependencies, optionalDependencies, ...development].flatMap((section) => Object.values(section ?? {}));
  const localSpec = /^(file|link|portal):|^\.{0,2}\/|^[^:]+\.(tgz|tar\.gz)$/;
  return [...specs.filter((spec) => typeof spec === "string" && localSpec.test(spec)), ...links];
}

function parseManifestFile(path: string): unknown {
  const text = readTextFile(path);
  try {
    if (basename(path) === "package.json") return JSON.parse(text);
    return path.endsWith(".yaml") ? parseYAML(text) : parseJSONC(text, { allowTrailingComma: true });
  } catch (cause) {
    const message = `${path} cannot be parsed; fix its syntax`;
    throw new AgentmaticError("FailedPrecondition", message, { cause, details: { path } });
  }
}

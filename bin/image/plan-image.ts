/** Inspects a project and decides what its image contains. */

import { existsSync, readFileSync, realpathSync } from "node:fs";
import { basename, dirname, join, posix, resolve } from "node:path";
import type { RuntimeName } from "../../adapters/host/create-runtime.ts";
import { isLoopback } from "../../adapters/host/network/address.ts";
import { AgentmaticError, invalid } from "../../src/errors.ts";
import { keyName } from "../../src/util/secrets/client-keys.ts";
import {
  type ImageSettings,
  isProjectConfig,
  type ProjectConfig,
  readImageSettings,
  readProjectConfig,
} from "../langgraph-json/project-config.ts";
import { projectFiles } from "../langgraph-json/project-loader.ts";
import { resolveImports } from "../loader/transpiler.ts";
import { type FileSelection, selectFiles } from "./build-context.ts";
import { registryConfigFiles } from "./excluded-files.ts";
import {
  ancestors,
  contains,
  findLocalPackages,
  findWorkspaceRoot,
  hasManifest,
  type LocalPackage,
  type Manifest,
  readManifest,
  relativePosix,
  workspaceMembers,
} from "./package-layout.ts";
import {
  declaredVersion,
  detectPackageManager,
  type Installation,
  type PackageManagerName,
  packageManagers,
  readLockfile,
} from "./package-managers.ts";
import { readPrivacySettings } from "./privacy-settings.ts";

export interface ImageOptions {
  /** The directory that the command runs in. */
  readonly folder: string;
  /** The module or langgraph.json. */
  readonly module: string;
  readonly packageManager?: PackageManagerName | undefined;
  readonly baseImage?: string | undefined;
  /** Files to leave out whatever their names, such as those of `--env-file`. */
  readonly secretFiles?: readonly string[];
  /** Set by `init`, whose project stands alone and has no current lockfile yet. */
  readonly isNewProject?: boolean;
}

/** A local package outside the project. */
export interface ExternalPackage extends LocalPackage {
  readonly selection: FileSelection;
  /** The folder of the build context that receives the selection. */
  readonly contextPath: string;
}

/** Paths are absolute paths on this machine, unless stated otherwise. */
export interface ImagePlan {
  readonly runtime: RuntimeName;
  readonly packageManager: PackageManagerName;
  readonly installation: Installation;
  readonly baseImage: string;
  readonly dockerfileLines: readonly string[];
  /** The folder with the lockfile, and the top of the build context. */
  readonly root: string;
  readonly manifest: Manifest;
  readonly workingFolder: string;
  readonly module: string;
  /** Files or specifiers from which Deno caches the `jsr:`, `npm:` and URL imports that no manifest names. */
  readonly denoEntryPoints: readonly string[];
  /** The folders whose node_modules the graphs import from, nearest first. */
  readonly packageFolders: readonly string[];
  readonly selection: FileSelection;
  readonly externalPackages: readonly ExternalPackage[];
  /** What the installation reads, relative to `root`. Undefined if it may read any file. */
  readonly installInputs: readonly string[] | undefined;
  /** Files in `root` that only the installation may read. */
  readonly buildSecrets: readonly string[];
  /** Variables that the image sets by default, as `NAME=value`. */
  readonly privacySettings: readonly string[];
  readonly warnings: readonly string[];
  toImagePath(path: string): string;
}

const defaultNodeVersion = "24";

/** @throws `InvalidArgument` or `FailedPrecondition` if the image could not work. */
export function planImage(options: ImageOptions): ImagePlan {
  const module = resolve(options.folder, options.module);
  const moduleFolders = ancestors(dirname(module)).filter(hasManifest);
  const workingFolder = moduleFolders.findLast((folder) => contains(options.folder, folder)) ?? options.folder;
  const root = options.isNewProject ? workingFolder : findWorkspaceRoot(workingFolder);
  const manifest = readManifest(root);
  const members = workspaceMembers(root);
  const packageFolders = [...moduleFolders.filter((folder) => members.includes(folder)), root];
  const localPackages = findLocalPackages([root, ...members]);

  const config = isProjectConfig(module) ? readProjectConfig(module) : undefined;
  const settings = config ? readImageSettings(module) : { nodeVersion: undefined, dockerfileLines: [] };
  const entryFiles = config ? projectFiles(config) : [module];
  const packageManager = options.packageManager ?? detectPackageManager(root, manifest);
  const { runtime } = packageManagers[packageManager];
  const lockfile = options.isNewProject ? undefined : readLockfile(root, packageManager);
  const dependency = findOwnDependency(packageFolders);
  if (dependency && !lockfile) checkNotFromRegistry(dependency.spec, localPackages, members);

  checkInlineEnv(config);
  const secretFiles = findSecretFiles(options, config);
  const { internal = [], external = [] } = Object.groupBy(localPackages, ({ path }) =>
    contains(root, path) ? "internal" : "external",
  );
  const internalPaths = internal.map(({ path }) => path);
  const selection = selectFiles(root, { secretFiles, members: members.map((path) => relativePosix(root, path)) });
  const required = [module, ...entryFiles, ...internalPaths, ...(lockfile ? [join(root, lockfile.name)] : [])];
  if (!options.isNewProject) {
    for (const found of localPackages) checkExists(found);
    for (const path of required) checkSelected(selection, path);
  }
  // Lockfiles record relative paths, so the image keeps the project and its packages in the same arrangement.
  const top = ancestors(root).find((folder) => external.every(({ path }) => contains(folder, path))) ?? root;
  const mayReadAnyFile = runtime === "deno" || members.length > 0 || installsFromSources(manifest, lockfile?.text);

  return {
    runtime,
    packageManager,
    installation: {
      lock: lockfile?.text,
      version: declaredVersion(manifest, packageManager),
      hasDevEngines: manifest.devEngines !== undefined,
      omitDevelopment: !dependency?.isDevelopment,
      localPackages,
    },
    baseImage: options.baseImage ?? defaultBaseImage(runtime, settings),
    dockerfileLines: settings.dockerfileLines,
    root,
    manifest,
    workingFolder,
    module,
    denoEntryPoints: runtime === "deno" ? findDenoEntryPoints(entryFiles, packageFolders) : [],
    packageFolders,
    selection,
    externalPackages: external.map((found, index) => ({
      ...found,
      selection: selectPackageFiles(found, root, secretFiles),
      contextPath: `.local-packages/${index + 1}`,
    })),
    installInputs: mayReadAnyFile ? undefined : findInstallInputs(selection, packageManager, internalPaths),
    buildSecrets: registryConfigFiles.filter((name) => existsSync(join(root, name)) && !isSelected(selection, name)),
    privacySettings: readPrivacySettings(options.folder, secretFiles),
    warnings: findWarnings(dependency, config, lockfile !== undefined),
    toImagePath: (path) => posix.join("/app", relativePosix(top, path)),
  };
}

function defaultBaseImage(runtime: RuntimeName, { nodeVersion, dockerfileLines }: ImageSettings): string {
  if (runtime === "bun") return "docker.io/oven/bun:1";
  if (runtime === "deno") return "docker.io/denoland/deno:2.9.6";
  const [major = 0, minor = Infinity] = nodeVersion?.split(".").map(Number) ?? [];
  const isSupported = major > 22 || (major === 22 && minor >= 18);
  // These lines were written for LangGraph's images, which have Debian's apt-get or Wolfi's apk.
  const needsDebian = dockerfileLines.length > 0 && !dockerfileLines.some((line) => /\bapk /.test(line));
  return `node:${isSupported ? nodeVersion : defaultNodeVersion}-${needsDebian ? "slim" : "alpine"}`;
}

/** Deno cannot follow a tsconfig's path aliases, so the worker's loader lists the imports of a project that may have some. */
function findDenoEntryPoints(entryFiles: string[], folders: readonly string[]): string[] {
  const configs = folders.map((folder) => join(folder, "tsconfig.json")).filter((path) => existsSync(path));
  if (!configs.some((path) => /"(paths|baseUrl|extends)"/.test(readFileSync(path, "utf8")))) return entryFiles;
  const specifiers = entryFiles.flatMap((file) => resolveImports(file)).map(({ specifier }) => specifier);
  return [...new Set(specifiers)].filter((specifier) => /^(jsr|npm|https?):/.test(specifier));
}

interface OwnDependency {
  readonly spec: string;
  readonly isDevelopment: boolean;
}

/** Finds how the project depends on agentmatic. */
function findOwnDependency(folders: readonly string[]): OwnDependency | undefined {
  for (const { dependencies, devDependencies, imports } of folders.map(readManifest)) {
    const spec = dependencies?.agentmatic ?? imports?.agentmatic;
    if (typeof spec === "string") return { spec, isDevelopment: false };
    if (devDependencies?.agentmatic) return { spec: devDependencies.agentmatic, isDevelopment: true };
  }
  return undefined;
}

/** Anyone could publish a package with this name, so a build must not resolve it in a registry. */
function checkNotFromRegistry(spec: string, local: readonly LocalPackage[], members: readonly string[]): void {
  const range = spec.replace(/^npm:agentmatic@?/, "");
  if (/[:/]|\.tgz$/.test(range)) return;
  const copy = [...local.map(({ manifest }) => manifest), ...members.map(readManifest)].find(
    (manifest) => manifest?.name === "agentmatic",
  );
  if (copy && ["", "*", copy.version].includes(range.replace(/^[~^]/, ""))) return;
  throw new AgentmaticError(
    "FailedPrecondition",
    `The dependency "agentmatic": "${spec}" has no lockfile entry and matches no local copy, so the build would ` +
      "download it from a registry. Install agentmatic from its tarball or a vendored folder first.",
    { details: { field: "dependencies.agentmatic" } },
  );
}

function findSecretFiles({ folder, secretFiles = [] }: ImageOptions, config: ProjectConfig | undefined): string[] {
  const names = [".env", ...(typeof config?.env === "string" ? [config.env] : []), ...secretFiles];
  const paths = names.map((name) => resolve(folder, name)).filter((path) => existsSync(path));
  return paths.flatMap((path) => [path, realpathSync(path)]);
}

function selectPackageFiles({ path, manifest }: LocalPackage, root: string, secretFiles: string[]): FileSelection {
  if (!manifest) return { folder: dirname(path), files: [basename(path)], credentials: [] };
  // A clone of agentmatic also holds gigabytes of test tools.
  const published = manifest.name === "agentmatic" ? manifest.files : undefined;
  const patterns = published ? ["*", "!package.json", ...published.map((name) => `!${name}`)] : [];
  return selectFiles(path, { secretFiles, patterns: [...patterns, relativePosix(path, root)] });
}

function isSelected({ files }: FileSelection, name: string): boolean {
  // A selected parent is a symbolic link.
  return name === "" || files.some((file) => `${file}/`.startsWith(`${name}/`) || name.startsWith(`${file}/`));
}

function checkExists({ path, spec }: LocalPackage): void {
  if (existsSync(path)) return;
  const message = `The dependency ${spec} was not found at ${path}; restore it or install the package again`;
  throw new AgentmaticError("FailedPrecondition", message, { details: { path } });
}

function checkSelected(selection: FileSelection, path: string): void {
  const name = relativePosix(selection.folder, path);
  if (!existsSync(path)) throw invalid("module", `${name} was not found`);
  if (!contains(selection.folder, path))
    throw invalid("module", `${name} is outside ${selection.folder}, which is the image's build context`);
  if (!isSelected(selection, name) && !name.split("/").includes("node_modules"))
    throw invalid("module", `the image needs ${name}, which is excluded; add the line !${name} to .dockerignore`);
}

/** Install scripts and patches refer to files that no dependency names. */
function installsFromSources(manifest: Manifest, lock = ""): boolean {
  const hasScript = Object.keys(manifest.scripts ?? {}).some((name) => /^(pre|post)?(install|prepare)$/.test(name));
  return hasScript || /patchedDependencies|patch:/.test(JSON.stringify(manifest) + lock);
}

function findInstallInputs(selection: FileSelection, manager: PackageManagerName, packages: string[]): string[] {
  const names = new Set([...registryConfigFiles, ...packageManagers[manager].configFiles, "vendor"]);
  const inputs = [...names].filter((name) => isSelected(selection, name));
  const paths = packages.map((path) => relativePosix(selection.folder, path) || ".");
  return [...inputs, ...paths.filter((path) => !path.startsWith("vendor/"))];
}

/** Refuses what is clearly a credential. Other values, including placeholders such as `not-needed`, get a warning. */
function checkInlineEnv(config: ProjectConfig | undefined): void {
  for (const [name, value] of Object.entries(typeof config?.env === "object" ? config.env : {})) {
    const isKey = keyName.test(name) && /^(?=.*\d)\S{16,}$/.test(String(value));
    const url = URL.parse(String(value));
    if (isKey || (url?.password && !isLoopback(url.hostname) && url.hostname !== "[::1]"))
      throw invalid(
        `env.${name}`,
        'in langgraph.json is a credential that would be in the image; move the variables to a file, and set "env": ".env"',
      );
  }
}

function findWarnings(own: OwnDependency | undefined, config: ProjectConfig | undefined, isLocked: boolean): string[] {
  const inlineNames = typeof config?.env === "object" ? Object.keys(config.env) : [];
  return [
    !own && "the project does not list agentmatic as a dependency, and the image cannot start without it",
    own?.isDevelopment && "agentmatic is a development dependency, so the image installs all of those",
    !isLocked && "the project has no lockfile, so each build may install different versions",
    inlineNames.length > 0 &&
      `the image contains ${inlineNames.join(", ")} from langgraph.json; keep secrets in a file`,
  ].filter((warning) => typeof warning === "string");
}

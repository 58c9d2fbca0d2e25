/** Writes a new project from the package's templates folder. */

import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { basename, dirname, join, relative } from "node:path";
import { decodeText, readTextFile } from "../../adapters/host/config/read-text-file.ts";
import type { RuntimeName } from "../../adapters/host/create-runtime.ts";
import { codeFolder } from "../../adapters/host/package-info.ts";
import { AgentmaticError, invalid } from "../../src/errors.ts";
import { packageVersion } from "../../src/util/package-version.ts";
import { renderDockerignore } from "../image/excluded-files.ts";
import { declaredVersion, type PackageManagerName, readLockfile } from "../image/package-managers.ts";
import { planImage } from "../image/plan-image.ts";
import { renderDockerfile } from "../image/render-dockerfile.ts";
import { checkKeptSettings } from "./check-kept-settings.ts";
import { createTarball } from "./create-tarball.ts";
import { pinProject } from "./pin-project.ts";
import { envFileOf, type Framework, type TemplateName, templates } from "./templates.ts";
import { type Toolchain, toolchains } from "./toolchains.ts";

/** The fields of package.json and deno.json that are read. */
interface Manifest {
  readonly scripts?: Record<string, string>;
  readonly dependencies?: Record<string, string>;
  readonly devDependencies?: Record<string, string>;
  readonly files?: readonly string[];
  readonly exclude?: readonly string[];
  readonly workspaces?: string[] | { readonly packages?: string[] };
  readonly [field: string]: unknown;
}

const packageFolder = basename(codeFolder) === "dist" ? dirname(codeFolder) : codeFolder;
const vendorPath = "./vendor/agentmatic";
const tarballPath = `${vendorPath}-${packageVersion}.tgz`;
/** The ignore files of many projects exclude `*.tgz`. */
const keepTarball = "!vendor/agentmatic-*.tgz";
/** Files that the project's own version can stand in for. */
const optionalFiles = ["README.md", "tsconfig.json", ".env", ".env.local", ".env.example", "compose.production.yaml"];
const ignoreFiles = [".gitignore", ".dockerignore"];
/** Files to which each layer of a template adds its lines. */
const cumulativeFiles = [".env.example", ".gitignore"];

export interface ProjectOptions {
  readonly template: TemplateName;
  /** Pins the project to this region's zone. */
  readonly region?: string | undefined;
}

/**
 * Creates the project in `folder`, extending its package.json and ignore files if it has them.
 *
 * @returns The existing files that were kept instead of the template's.
 * @throws `AlreadyExists`, before writing anything, if a source file would be overwritten.
 */
export function createProject(
  folder: string,
  runtime: RuntimeName,
  options: ProjectOptions = { template: "api" },
): string[] {
  const { template, region } = options;
  const { framework } = templates[template];
  if (framework) checkFramework(folder, runtime, framework);
  const envFile = envFileOf(templates[template]);
  const files = renderTemplates(folder, runtime, template);
  if (region !== undefined) {
    pinProject(files, region, envFile);
    checkKeptSettings(folder, files.get(envFile)!, envFile);
  }
  const names = [...files.keys(), ...(framework ? [] : ["Dockerfile"])];
  const existing = names.filter((name) => existsSync(join(folder, name)));
  const conflicts = existing.filter((name) => ![...optionalFiles, ...ignoreFiles].includes(name));
  if (conflicts.length > 0) {
    throw new AgentmaticError(
      "AlreadyExists",
      `${folder} already has ${conflicts.join(", ")}; choose another directory`,
    );
  }
  for (const name of existing) {
    if (optionalFiles.includes(name)) files.delete(name);
    else files.set(name, `${decodeText(readFileSync(join(folder, name)), name)}\n${files.get(name)}`);
  }
  files.set("package.json", formatJson(buildManifest(folder, runtime, template)));
  if (runtime === "deno") {
    const config = readManifest(join(folder, "deno.json"));
    // `deno check`, `deno lint` and `deno fmt` would treat the copy as the project's own code.
    files.set("deno.json", formatJson({ ...config, exclude: withVendorPath(config.exclude) }));
  }
  vendorPackage(join(folder, vendorPath));
  if (usesTarball(runtime, template)) createTarball(join(folder, vendorPath), join(folder, tarballPath));
  for (const [name, text] of files) {
    mkdirSync(dirname(join(folder, name)), { recursive: true });
    writeFileSync(join(folder, name), text);
  }
  if (!framework) writeFileSync(join(folder, "Dockerfile"), createDockerfile(folder, runtime));
  return existing.filter((name) => !files.has(name));
}

/** Returns `chat`, unless the folder already has a file that only the chat needs, such as a web project's public/index.html. */
export function defaultTemplate(folder: string, runtime: RuntimeName): TemplateName {
  const apiFiles = renderTemplates(folder, runtime, "api");
  const chatOnly = [...renderTemplates(folder, runtime, "chat").keys()].filter((name) => !apiFiles.has(name));
  return chatOnly.some((name) => existsSync(join(folder, name))) ? "api" : "chat";
}

function checkFramework(folder: string, runtime: RuntimeName, { packageName }: Framework): void {
  if (runtime !== "node") throw invalid("--runtime", `must be node for this template, got ${runtime}`);
  const { dependencies, devDependencies } = readManifest(join(folder, "package.json"));
  // The template's routes and settings could hide the project's own without overwriting a file.
  if (packageName in { ...dependencies, ...devDependencies }) {
    const message = `${folder} already uses ${packageName}; choose another directory, and copy the files that you need from there`;
    throw new AgentmaticError("AlreadyExists", message);
  }
}

/** Deno cannot install a tarball. */
function usesTarball(runtime: RuntimeName, template: TemplateName): boolean {
  return templates[template].prefersTarball && runtime !== "deno";
}

function createDockerfile(folder: string, runtime: RuntimeName): string {
  const packageManager = packageManagerOf(folder, runtime);
  const plan = planImage({ folder, module: "agentmatic.config.ts", packageManager, isNewProject: true });
  // The new .dockerignore excludes credentials only by name, and only in this folder.
  const isContextFiltered = plan.externalPackages.length === 0 && plan.selection.credentials.length === 0;
  return renderDockerfile(plan, { isContextFiltered });
}

/** Returns the commands of the project's package manager. npm refuses to run in a project from `pnpm init`. */
export function commandsFor(folder: string, runtime: RuntimeName): Pick<Toolchain, "install" | "run"> {
  const name = packageManagerOf(folder, runtime);
  return runtime === "node" ? { install: `${name} install`, run: `${name} run` } : toolchains[runtime];
}

function packageManagerOf(folder: string, runtime: RuntimeName): PackageManagerName {
  if (runtime !== "node") return runtime;
  const manifest = readManifest(join(folder, "package.json"));
  const isInUse = (name: PackageManagerName) => readLockfile(folder, name) ?? declaredVersion(manifest, name);
  return (["pnpm", "yarn"] as const).find(isInUse) ?? "npm";
}

function renderTemplates(folder: string, runtime: RuntimeName, template: TemplateName): Map<string, string> {
  const { install, run } = commandsFor(folder, runtime);
  // pnpm and Yarn are not in the image.
  const runInImage = run === toolchains[runtime].run ? run : "node --run";
  const files = new Map<string, string>();
  const { layers, framework } = templates[template];
  for (const layer of framework ? layers : [...layers, runtime]) {
    const root = join(packageFolder, "templates", layer);
    for (const entry of readdirSync(root, { recursive: true, withFileTypes: true })) {
      if (entry.isDirectory()) continue;
      const path = join(entry.parentPath, entry.name);
      const text = readFileSync(path, "utf8")
        .replaceAll("{{install}}", install)
        .replaceAll("{{run}}", run)
        .replaceAll("{{runInImage}}", runInImage);
      // npm leaves .gitignore out of packages, so templates spell a leading dot as an underscore.
      // The .template suffix keeps test runners from finding the template's test.
      const name = relative(root, path)
        .replace(/^_/, ".")
        .replace(/\.template$/, "");
      files.set(name, cumulativeFiles.includes(name) && files.has(name) ? `${files.get(name)}\n${text}` : text);
    }
  }
  // Scripts read files such as the Helm chart from the folder, so it also stays beside a tarball.
  const vendorRules = usesTarball(runtime, template)
    ? `# An unpacked copy for reading. The project installs the tarball beside it.\nvendor/agentmatic\n${keepTarball}\n`
    : "# The vendored package is prebuilt.\n!vendor/agentmatic/dist\n!vendor/agentmatic/console/dist\n";
  files.set(".gitignore", `${files.get(".gitignore")}${vendorRules}`);
  files.set(envFileOf(templates[template]), files.get(".env.example")!);
  if (framework) return files;
  files.set(".dockerignore", `${vendorRules}\n${renderDockerignore()}`);
  files.set("compose.production.yaml", readFileSync(join(packageFolder, "deploy/compose/compose.yaml"), "utf8"));
  return files;
}

function buildManifest(folder: string, runtime: RuntimeName, template: TemplateName): Manifest {
  const own = readManifest(join(folder, "package.json"));
  if (own.type !== "module" && hasJavaScript(folder)) {
    const message = `${folder} is a CommonJS project, and the template needs "type": "module"; choose another directory`;
    throw new AgentmaticError("AlreadyExists", message);
  }
  const { scripts, dependencies, devDependencies }: Partial<Toolchain> =
    templates[template].framework ?? toolchains[runtime];
  // `npm init` writes a test script that only fails.
  const ownScripts = Object.entries(own.scripts ?? {}).filter(([, command]) => !command.includes("no test specified"));
  return {
    name: "support-agent",
    private: true,
    ...own,
    type: "module",
    ...(runtime === "deno" && { workspaces: addVendorWorkspace(own) }),
    scripts: { ...scripts, ...Object.fromEntries(ownScripts) },
    dependencies: {
      "@ai-sdk/openai": "^4.0.0",
      "@opentelemetry/api": "^1.9.0",
      zod: "^4.6.0",
      ...templates[template].dependencies,
      ...dependencies,
      ...own.dependencies,
      // Any version range would reach the registry, where this name is not ours. Deno installs no dependencies for `file:`.
      agentmatic:
        runtime === "deno" ? "workspace:*" : `file:${usesTarball(runtime, template) ? tarballPath : vendorPath}`,
    },
    devDependencies: { "@types/node": "^24.0.0", ...devDependencies, ...own.devDependencies },
  };
}

function addVendorWorkspace({ workspaces = [] }: Manifest): NonNullable<Manifest["workspaces"]> {
  if (Array.isArray(workspaces)) return withVendorPath(workspaces);
  return { ...workspaces, packages: withVendorPath(workspaces.packages) };
}

function withVendorPath(paths: readonly string[] = []): string[] {
  return [...new Set([...paths, vendorPath])];
}

function hasJavaScript(folder: string): boolean {
  return [folder, join(folder, "src"), join(folder, "lib")].some(
    (path) => existsSync(path) && readdirSync(path).some((name) => /\.[jt]s$/.test(name)),
  );
}

/** Copies this package into the project. It is in no registry, and a container build sees only the project's files. */
function vendorPackage(target: string): void {
  if (existsSync(join(target, "package.json"))) return;
  if (!existsSync(join(packageFolder, "dist"))) {
    throw new AgentmaticError("FailedPrecondition", `${packageFolder} is not built; run "npm run build" there first`);
  }
  // Source maps would more than double what the user commits.
  const filter = (path: string) => !path.endsWith(".map");
  const manifest = readManifest(join(packageFolder, "package.json"));
  for (const name of manifest.files ?? []) {
    const source = join(packageFolder, name);
    // A checkout can be built without the console.
    if (existsSync(source)) cpSync(source, join(target, name), { recursive: true, dereference: true, filter });
  }
  // Package managers would run the scripts of a local folder and install its development dependencies.
  const installable = { ...manifest, scripts: undefined, devDependencies: undefined };
  writeFileSync(join(target, "package.json"), formatJson(installable));
}

function readManifest(path: string): Manifest {
  const text = existsSync(path) ? readTextFile(path) : "{}";
  try {
    return JSON.parse(text);
  } catch (cause) {
    throw new AgentmaticError("FailedPrecondition", `${path} is not valid JSON; fix it or choose another directory`, {
      cause,
    });
  }
}

function formatJson(value: object): string {
  return `${JSON.stringify(value, undefined, 2)}\n`;
}

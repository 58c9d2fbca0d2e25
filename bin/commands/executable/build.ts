/** `agentmatic build`: packages a worker and its graphs as a container image or a single executable. */

import { spawn } from "node:child_process";
import { existsSync, statSync } from "node:fs";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { dirname, join, relative, resolve, sep } from "node:path";
import process from "node:process";
import { fileURLToPath } from "node:url";
import { type Command, Option } from "commander";
import { environment } from "../../../adapters/host/config/environment.ts";
import { packageVersion } from "../../../adapters/host/package-info.ts";
import { AgentmaticError, invalid } from "../../../src/errors.ts";
import { adapterModule } from "../../langgraph-json/host-graphs.ts";
import { isProjectConfig, type ProjectConfig, readProjectConfig } from "../../langgraph-json/project-config.ts";
import { adapterUrl, projectFiles, workerModules } from "../../langgraph-json/project-loader.ts";
import { defaultModule } from "../../worker-cli/resolve-graphs-and-store.ts";
import { containerFile } from "./container-file.ts";
import { writeImportMap } from "./deno-import-map.ts";

interface Flags {
  readonly image?: string;
  readonly with: string;
  readonly platform?: string;
  readonly executable?: string;
  readonly by: "bun" | "deno";
  readonly target?: string;
}

/** Paths of the package modules that are compiled into an executable. */
export interface WorkerModules {
  readonly worker: string;
  /** The liveness thread, which is loaded by path and so must be included explicitly. */
  readonly liveness: string;
}

/** Optional store clients. If one is not installed, the executable is built without that store. */
const optionalPackages = ["@aws-sdk/client-s3"];

export function addBuild(program: Command, modules: WorkerModules): void {
  program
    .command("build [module]")
    .description("package a worker with a module or langgraph.json; prints a Containerfile by default")
    .option("--image <name>", "build a container image from the current directory")
    .option("--with <program>", "container build tool", "docker")
    .option("--platform <list>", "image platforms, such as linux/amd64,linux/arm64")
    .option("--executable <file>", "build a self-contained executable")
    .addOption(
      new Option("--by <runtime>", "runtime to compile the executable with").choices(["bun", "deno"]).default("bun"),
    )
    .option("--target <name>", "cross-compilation target, as named by the runtime")
    .action(async (given: string | undefined, flags: Flags) => {
      const module = given ?? defaultModule(environment(), process.cwd());
      const path = resolve(module);
      if (!existsSync(path)) throw invalid("module", `${module} was not found`);
      if (!statSync(path).isFile())
        throw invalid("module", `${module} is not a file; pass the module that exports the graphs`);
      if (flags.executable !== undefined) return await buildExecutable(path, flags.executable, flags, modules);
      const relativePath = pathInImage(path);
      for (const file of isProjectConfig(path) ? projectFiles(readProjectConfig(path)) : []) pathInImage(file);
      const text = containerFile(relativePath, { hasVendorFolder: existsSync("vendor") });
      if (flags.image === undefined) process.stdout.write(text);
      else await runOrThrow(flags.with, imageArgs(flags.image, flags.platform), text);
    });
}

/** Throws `InvalidArgument` if the file would be missing from the image. */
function pathInImage(file: string): string {
  const path = relative(process.cwd(), file).split(sep).join("/");
  if (!existsSync(file)) throw invalid("module", `${path} was not found`);
  if (path.startsWith("../"))
    throw invalid("module", `${path} is outside the current directory, which is the image's build context`);
  return path;
}

export function imageArgs(name: string, platform?: string): string[] {
  return ["build", "--file", "-", "--tag", name, ...(platform ? ["--platform", platform] : []), "."];
}

async function buildExecutable(
  path: string,
  out: string,
  { by, target }: Flags,
  modules: WorkerModules,
): Promise<void> {
  // The temporary entry point goes next to the graphs, so that their imports resolve.
  const folder = await mkdtemp(join(dirname(path), ".agentmatic-build-"));
  try {
    const entry = join(folder, "worker.ts");
    const config = isProjectConfig(path) ? readProjectConfig(path) : undefined;
    await writeFile(entry, config ? projectEntry(config, modules) : moduleEntry(path, modules));
    const common = target ? ["--target", target] : [];
    if (by === "deno") {
      const importMap = await writeImportMap(config ? projectFiles(config) : [path], process.cwd(), folder);
      const args = [
        "compile",
        "--allow-all",
        "--no-check",
        ...(importMap ? ["--import-map", importMap] : []),
        "--include",
        modules.liveness,
        ...common,
        "--output",
        resolve(out),
        entry,
      ];
      await runOrThrow("deno", args);
      return;
    }
    const liveness = join(folder, "liveness-thread.ts");
    await writeFile(liveness, `await import(${quotePath(modules.liveness)});\n`);
    await runOrThrow("bun", [...bunArgs(path), ...common, "--outfile", resolve(out), entry, liveness]);
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

function moduleEntry(path: string, { worker }: WorkerModules): string {
  return `import * as graphs from ${quotePath(path)};
import { runWorker } from ${quotePath(worker)};
await runWorker(graphs);
`;
}

/** The project's `env` is left out, so that the executable holds no secrets. */
function projectEntry(config: ProjectConfig, { worker }: WorkerModules): string {
  const loader = (module: string, path = module) => `${quotePath(module)}: () => import(${quotePath(path)})`;
  const loaders = [
    loader(adapterModule, fileURLToPath(adapterUrl)),
    ...workerModules(config).map((module) => loader(module)),
  ];
  return `import { hostGraphs, runWorker } from ${quotePath(worker)};
const config = ${JSON.stringify({ graphs: config.graphs, index: config.index })};
const loaders = { ${loaders.join(", ")} };
await runWorker(() => hostGraphs(config, (module) => loaders[module]()));
`;
}

function bunArgs(path: string): string[] {
  const missing = optionalPackages.filter((name) => !isInstalled(name, dirname(path)));
  const version = `AGENTMATIC_VERSION=${JSON.stringify(packageVersion)}`;
  // Class names identify savers and errors, so they are kept. The executable must not load stray .env or bunfig files.
  const settings = [
    "--keep-names",
    "--no-compile-autoload-dotenv",
    "--no-compile-autoload-bunfig",
    "--define",
    version,
  ];
  return ["build", "--compile", ...settings, ...missing.flatMap((name) => ["--external", name])];
}

function quotePath(file: string): string {
  return JSON.stringify(file);
}

function isInstalled(name: string, from: string): boolean {
  for (let at = from; ; at = dirname(at)) {
    if (existsSync(join(at, "node_modules", name))) return true;
    if (at === dirname(at)) return false;
  }
}

/** Runs a program with inherited output. Throws `FailedPrecondition` if it is missing or fails. */
async function runOrThrow(program: string, args: readonly string[], input = ""): Promise<void> {
  const child = spawn(program, args, { stdio: ["pipe", "inherit", "inherit"] });
  child.stdin.on("error", () => {});
  child.stdin.end(input);
  const code = await new Promise<number>((done, fail) => {
    child.once("error", () =>
      fail(new AgentmaticError("FailedPrecondition", `${program} is not in PATH; install it to run this build`)),
    );
    child.once("close", (code) => done(code ?? 1));
  });
  if (code !== 0)
    throw new AgentmaticError("FailedPrecondition", `${program} ${args[0]} failed with exit code ${code}`);
}

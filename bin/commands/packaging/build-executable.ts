/** Compiles a worker and its graphs into a single executable with Bun or Deno. */
import { existsSync } from "node:fs";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import process from "node:process";
import { fileURLToPath } from "node:url";
import { adapterModule } from "../../langgraph-json/host-graphs.ts";
import { isProjectConfig, type ProjectConfig, readProjectConfig } from "../../langgraph-json/project-config.ts";
import { adapterUrl, projectFiles, workerModules } from "../../langgraph-json/project-loader.ts";
import { writeImportMap } from "./deno-import-map.ts";
import { runBuildTool } from "./run-build-tool.ts";

export interface CompileFlags {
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

export async function buildExecutable(
  path: string,
  out: string,
  { by, target }: CompileFlags,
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
      await runBuildTool("deno", args);
      return;
    }
    const liveness = join(folder, "liveness-thread.ts");
    await writeFile(liveness, `await import(${quotePath(modules.liveness)});\n`);
    await runBuildTool("bun", [...bunArgs(path), ...common, "--outfile", resolve(out), entry, liveness]);
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

/** The module loads after the outbound guard, because it may keep the `fetch` that it finds. */
function moduleEntry(path: string, { worker }: WorkerModules): string {
  return `import { runWorker } from ${quotePath(worker)};
await runWorker(() => import(${quotePath(path)}));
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
const config = ${JSON.stringify({ graphs: config.graphs, index: config.index, storeTtl: config.storeTtl })};
const loaders = { ${loaders.join(", ")} };
await runWorker(() => hostGraphs(config, (module) => loaders[module]()));
`;
}

function bunArgs(path: string): string[] {
  const missing = optionalPackages.filter((name) => !isInstalled(name, dirname(path)));
  // Class names identify savers and errors, so they are kept. The executable must not load stray .env or bunfig files.
  const settings = ["--keep-names", "--no-compile-autoload-dotenv", "--no-compile-autoload-bunfig"];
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

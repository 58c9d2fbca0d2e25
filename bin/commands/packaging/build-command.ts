/** `agentmatic build`: packages a worker and its graphs as a container image or a single executable. */

import { existsSync, statSync } from "node:fs";
import { relative, resolve, sep } from "node:path";
import process from "node:process";
import { type Command, Option } from "commander";
import { environment } from "../../../adapters/host/config/environment.ts";
import { invalid } from "../../../src/errors.ts";
import { isProjectConfig, readProjectConfig } from "../../langgraph-json/project-config.ts";
import { projectFiles } from "../../langgraph-json/project-loader.ts";
import { defaultModule } from "../../loader/load-graphs.ts";
import { buildExecutable, type CompileFlags, type WorkerModules } from "./build-executable.ts";
import { containerFile } from "./container-file.ts";
import { runBuildTool } from "./run-build-tool.ts";

interface Flags extends CompileFlags {
  readonly image?: string;
  readonly with: string;
  readonly platform?: string;
  readonly executable?: string;
}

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
      else await runBuildTool(flags.with, imageArgs(flags.image, flags.platform), text);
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

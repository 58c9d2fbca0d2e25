/** `agentmatic build`: packages a worker and its graphs as a container image or a single executable. */

import { existsSync, statSync } from "node:fs";
import { resolve } from "node:path";
import process from "node:process";
import { type Command, Option } from "commander";
import { environment } from "../../../adapters/host/config/environment.ts";
import { invalid } from "../../../src/errors.ts";
import { packageManagerNames } from "../../image/package-managers.ts";
import { defaultModule } from "../../project/load-graphs.ts";
import { buildExecutable, type CompileFlags, type WorkerModules } from "./build-executable.ts";
import type { ImageFlags } from "./build-image.ts";

interface Flags extends CompileFlags, ImageFlags {
  readonly executable?: string;
}

export function defineBuild(build: Command, modules: WorkerModules): void {
  build
    .option("--image <name>", "build a container image from the current directory")
    .option("--with <program>", "container build tool, such as podman or buildah", "docker")
    .option("--platform <list>", "image platforms, such as linux/amd64,linux/arm64")
    .addOption(
      new Option("--package-manager <name>", "the image's package manager and runtime (default: detected)").choices(
        packageManagerNames,
      ),
    )
    .option("--base-image <name>", "image to build on (default: the runtime's official image)")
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
      const { buildImage } = await import("./build-image.ts");
      await buildImage(path, { ...build.parent!.opts<Pick<ImageFlags, "envFile">>(), ...flags });
    });
}

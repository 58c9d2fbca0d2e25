/** The package's location, whether it runs from source, from the build or as a single executable. */
import { existsSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

/** Empty in a CommonJS bundle, which has no `import.meta`. */
export const moduleUrl: string = import.meta.url ?? "";

const folder: string = moduleUrl.startsWith("file:") ? dirname(fileURLToPath(moduleUrl)) : "";

/** Whether this is a Bun executable, whose modules are in a virtual file system. */
export const isInExecutable: boolean = moduleUrl.includes("/$bunfs/");

export const isInDenoExecutable: boolean =
  (globalThis as { Deno?: { build: { standalone?: boolean } } }).Deno?.build.standalone === true;

/**
 * The root of the sources or of the build. This file must stay two levels below it, like the bundle's shared chunks.
 */
export const codeFolder: string = join(folder, "..", "..");

/** The URL of `codeFolder`, with a trailing slash. Unlike the path, it also works for remote modules. */
export const codeUrl: string = moduleUrl.replace(/(?:[^/]*\/){2}[^/]*$/, "");

/** The folder with this package's `package.json`. Undefined in an executable or an application's bundle. */
export const packageFolder: string | undefined = isInExecutable ? undefined : findPackageFolder();

function findPackageFolder(): string | undefined {
  for (let at = folder; at !== "" && at !== dirname(at); at = dirname(at)) {
    const file = join(at, "package.json");
    if (existsSync(file) && JSON.parse(readFileSync(file, "utf8")).name === "agentmatic") return at;
  }
  return undefined;
}

/** Resolves and loads TypeScript that was written for tsc or a bundler, using jiti. */

import { isBuiltin } from "node:module";
import { fileURLToPath, pathToFileURL } from "node:url";
import { createJiti, type Jiti, type JitiOptions } from "jiti";
import { serverOnly } from "./framework-modules.ts";
import { isAgentmaticFile, isProjectFile, type ModuleImport, scanImports } from "./scan-imports.ts";

/** Lists the imports that `entry` reaches, resolved by TypeScript's rules. */
export function resolveImports(entry: string): ModuleImport[] {
  const jiti = createLoader(entry);
  return scanImports(entry, (specifier, importer) => {
    if (isBuiltin(specifier)) return undefined;
    try {
      const url = jiti.esmResolve(specifier, { parentURL: pathToFileURL(importer).href });
      return url.startsWith("file:") ? fileURLToPath(url) : undefined;
    } catch {
      return undefined;
    }
  });
}

/** Returns the URL of a package as `importer` would import it. Throws if it is not installed. */
export function resolvePackage(name: string, importer: string): string {
  return createLoader(importer).esmResolve(name);
}

/** Makes the next `importTranspiled` evaluate the project's files again. Installed packages stay loaded. */
export function forgetProjectModules(entry: string): void {
  const { cache } = createLoader(entry);
  for (const file of Object.keys(cache)) if (isProjectFile(file)) delete cache[file];
}

/** Whether `importTranspiled` evaluates all of the project's files again. jiti leaves JavaScript to the runtime, which caches it. */
export function isReloadable(entry: string): boolean {
  const isTypeScript = (file: string) => /\.[cm]?tsx?$/.test(file);
  return (
    isTypeScript(entry) &&
    resolveImports(entry).every(({ file }) => !file || !isProjectFile(file) || isTypeScript(file))
  );
}

/** Transpiles the project's files in memory, keeping their line numbers. The runtime loads installed packages. */
export async function importTranspiled(entry: string): Promise<Record<string, unknown>> {
  const nativeModules = { [serverOnly]: {} };
  for (const found of resolveImports(entry)) {
    const load = found.specifier !== serverOnly && nativeLoaderFor(found);
    if (!load) continue;
    const get = async () => ({ ...(await load()), __esModule: true });
    Object.defineProperty(nativeModules, found.specifier, { get, configurable: true });
  }
  // Spreading removes jiti's proxy, which makes up a default export for modules that have none.
  return { ...(await createLoader(entry, nativeModules).import<object>(entry)) };
}

function nativeLoaderFor({ specifier, file }: ModuleImport): (() => Promise<object>) | undefined {
  // Transpiling agentmatic's sources would create a second copy, with its own node context and error classes.
  if (file !== undefined) {
    return isAgentmaticFile(file) && file.endsWith(".ts") ? () => import(pathToFileURL(file).href) : undefined;
  }
  if (!("Deno" in globalThis) || specifier.startsWith(".")) return undefined;
  // Only Deno resolves `jsr:`, `npm:` and import maps, and only for importers outside of npm packages.
  const source = `export * as exports from ${JSON.stringify(specifier)};`;
  const url = `data:text/javascript,${encodeURIComponent(source)}`;
  return async () => (await import(url)).exports;
}

function createLoader(entry: string, virtualModules: Record<string, unknown> = {}): Jiti {
  const options: JitiOptions = {
    jsx: { runtime: "automatic" },
    // Workers start concurrently, often on a read-only file system.
    fsCache: false,
    virtualModules,
  };
  try {
    return createJiti(entry, { ...options, tsconfigPaths: true });
  } catch {
    // A tsconfig.json often extends a development dependency, which production images do not install.
    return createJiti(entry, options);
  }
}

/** Resolves and loads TypeScript that was written for tsc or a bundler, using jiti. */

import { readFileSync, realpathSync } from "node:fs";
import { createRequire, isBuiltin } from "node:module";
import { sep } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { createJiti, type Jiti, type JitiOptions, type ModuleCache } from "jiti";
import { serverOnly } from "./framework-modules.ts";
import { isAgentmaticFile, isProjectFile, type ModuleImport, readSource, scanImports } from "./scan-imports.ts";

const moduleSyntax = /(^|;)\s*(import|export)[\s{*"']/m;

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

/** Transpiles the project's files in memory, keeping their line numbers. The runtime loads installed packages. */
export async function importTranspiled(entry: string): Promise<Record<string, unknown>> {
  // Spreading removes jiti's proxy, which makes up a default export for modules that have none.
  return { ...(await createLoader(entry, listNativeModules(resolveImports(entry))).import<object>(entry)) };
}

/** Returns a function like `importTranspiled` that evaluates each of the project's files once more. Installed packages stay loaded. */
export function createReimporter(project: string): (entry: string) => Promise<Record<string, unknown>> {
  const { cache: loaded } = createLoader(project);
  for (const file of Object.keys(loaded)) if (isProjectFile(file)) delete loaded[file];
  const modules: ModuleCache = {};
  return async (path) => {
    const entry = realpathSync(path);
    const imports = resolveImports(entry);
    const scripts = [entry, ...imports.flatMap(({ file }) => file ?? [])].filter(isProjectScript);
    // Bun forgets a module that is deleted from its cache.
    if ("Bun" in globalThis || scripts.length === 0) return await importTranspiled(path);
    const jiti = createLoader(entry, listNativeModules(imports));
    // jiti leaves JavaScript to the runtime, which caches it permanently, unless it finds the file in `modules`.
    for (const file of [entry, ...scripts])
      modules[toCacheKey(file)] ??= {
        get exports() {
          return evaluate(jiti, file, modules);
        },
      } as ModuleCache[string];
    return { ...(await modules[toCacheKey(entry)]!.exports) };
  };
}

/** For an ES module, jiti replaces the file's entry in `cache`. CommonJS stays with the runtime, whose `require` can forget it. */
function evaluate(jiti: Jiti, file: string, cache: ModuleCache): unknown {
  const isCommonJs = file.endsWith(".cjs") || (file.endsWith(".js") && !moduleSyntax.test(readSource(file)));
  if (isCommonJs) return createRequire(file)(file);
  const filename = toCacheKey(file);
  return jiti.evalModule(readFileSync(file, "utf8"), { filename, cache, async: true, forceTranspile: true });
}

function isProjectScript(file: string): boolean {
  return isProjectFile(file) && /\.[cm]?jsx?$/.test(file);
}

function toCacheKey(file: string): string {
  return file.replaceAll(sep, "/");
}

function listNativeModules(imports: readonly ModuleImport[]): Record<string, unknown> {
  const nativeModules = { [serverOnly]: {} };
  for (const found of imports) {
    const load = found.specifier !== serverOnly && nativeLoaderFor(found);
    if (!load) continue;
    const get = async () => ({ ...(await load()), __esModule: true });
    Object.defineProperty(nativeModules, found.specifier, { get, configurable: true });
  }
  return nativeModules;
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

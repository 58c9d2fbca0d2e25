/** Imports a user's module: natively where the runtime can, and through a transpiler otherwise. */

import { readFileSync, realpathSync } from "node:fs";
import nodeModule from "node:module";
import { pathToFileURL } from "node:url";
import { installOutboundGuardIn, prepareChecksFor } from "../../src/run/globals/outbound/outbound-guard.ts";
import { regionFromEnvironment } from "../../src/run/residency/environment-settings.ts";
import { emptyServerOnly, serverOnly } from "./framework-modules.ts";
import { hideTypelessPackageWarning } from "./hide-typeless-package-warning.ts";
import { isProjectFile, readSource, resolveExactly, scanImports } from "./scan-imports.ts";

export type ModuleExports = Readonly<Record<string, unknown>>;

const loadErrorCode = /^ERR_(MODULE_NOT_FOUND|UNSUPPORTED_|UNKNOWN_FILE_EXTENSION|IMPORT_|INVALID_MODULE_SPECIFIER)/;
/** Load errors without a code: those of Deno, and CommonJS variables in an ES module. */
const loadErrorMessage =
  /Module not found|not a dependency|not prefixed with|JSON module|\b(require|__dirname|__filename) is not defined/i;

const stringOrComment = /"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'|`(?:\\.|[^`\\])*`|\/\/[^\n]*|\/\*.*?\*\//gs;
const commonJsUse = /(?<![\w$.])(__dirname\b|__filename\b|require\(["'`])/;
const commonJsDefinitionOrGuard = /\b(const|let|var|import|typeof)\s+(\{[^}]*)?\b(__dirname|__filename|require)\b/;

/**
 * Imports the JavaScript or TypeScript file at an absolute path. Supports extensionless imports, `.js` for `.ts`,
 * tsconfig `paths`, JSON imports, enums, parameter properties, unmarked type imports, `server-only` and CommonJS projects.
 *
 * @throws The error that the module throws, or one that names the file that cannot be parsed or found.
 */
export async function importModule(path: string): Promise<ModuleExports> {
  // The module may keep the HTTP clients that it finds.
  installOutboundGuardIn(regionFromEnvironment());
  await prepareChecksFor(undefined);
  const url = pathToFileURL(path).href;
  const resolvesServerOnly = emptyServerOnly();
  // Bun supports all of these styles itself.
  if ("Bun" in globalThis) return await import(url);
  hideTypelessPackageWarning();
  const file = realpathSync(path);
  const lacksServerOnly =
    !resolvesServerOnly && scanImports(file, resolveExactly).some(({ specifier }) => specifier === serverOnly);
  if (!lacksServerOnly && !isCommonJsTypeScript(file) && !(await mayFailAfterStart(file))) {
    try {
      return await import(url);
    } catch (thrown) {
      if (!isLoadError(thrown)) throw thrown;
    }
  }
  const { importTranspiled } = await import("./transpiler.ts");
  return await importTranspiled(file);
}

/** Node prints a misleading warning before it rejects such a file. */
function isCommonJsTypeScript(file: string): boolean {
  if ("Deno" in globalThis || !file.endsWith(".ts")) return false;
  const manifest = nodeModule.findPackageJSON(pathToFileURL(file));
  return manifest !== undefined && /"type"\s*:\s*"commonjs"/.test(readFileSync(manifest, "utf8"));
}

/** Detects code that would load natively and then fail during a run, when it is too late to switch to the transpiler. */
async function mayFailAfterStart(entry: string): Promise<boolean> {
  const imports = scanImports(entry, resolveExactly);
  const files = new Set([entry, ...imports.flatMap(({ file }) => file ?? [])]);
  if ([...files].filter(isProjectFile).some(usesCommonJsVariables)) return true;
  const dynamicImports = imports.filter(({ isDynamic, specifier }) => isDynamic && !nodeModule.isBuiltin(specifier));
  if (dynamicImports.some(({ file }) => mayNeedTranspiling(file))) return true;
  const unresolved = dynamicImports.filter(({ file }) => file === undefined);
  if (unresolved.some(({ specifier }) => /^(\.|[@~]\/)/.test(specifier))) return true;
  return unresolved.length > 0 && (await importsAliasDynamically(entry));
}

/** A tsconfig alias such as `@lib/tools` looks like a package until it is resolved. */
async function importsAliasDynamically(entry: string): Promise<boolean> {
  try {
    const { resolveImports } = await import("./transpiler.ts");
    return resolveImports(entry).some(({ isDynamic, file }) => isDynamic && mayNeedTranspiling(file));
  } catch {
    // The transpiler needs Deno permissions that a natively loadable project may not grant.
    return false;
  }
}

function mayNeedTranspiling(file: string | undefined): boolean {
  return file !== undefined && isProjectFile(file) && !/\.[cm]?js$/.test(file);
}

/** TypeScript that tsc compiles to CommonJS can use these variables without defining them. */
function usesCommonJsVariables(file: string): boolean {
  if (!file.endsWith(".ts")) return false;
  // A prompt may mention these names. In a template literal, only the substitutions are code.
  const code = readSource(file).replace(stringOrComment, (text) =>
    text.startsWith("`") ? `"${text.match(/\$\{[^}]*/g)?.join() ?? ""}"` : '""',
  );
  return commonJsUse.test(code) && !commonJsDefinitionOrGuard.test(code);
}

/** Tells errors of resolving, parsing and linking from errors that the module's own code throws. */
function isLoadError(thrown: unknown): boolean {
  if (!(thrown instanceof Error)) return false;
  const { code = "", message } = thrown as NodeJS.ErrnoException;
  const isParseError = thrown instanceof SyntaxError && !thrown.stack?.includes("at JSON.parse");
  return isParseError || loadErrorCode.test(code) || loadErrorMessage.test(message);
}

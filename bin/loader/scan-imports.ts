/** Lists the imports of a project's modules without running them. */
import { readFileSync, statSync } from "node:fs";
import { dirname, join, resolve, sep } from "node:path";
import { codeFolder } from "../../adapters/host/package-info.ts";

export interface ModuleImport {
  readonly importer: string;
  readonly specifier: string;
  readonly isDynamic: boolean;
  readonly hasAttributes: boolean;
  /** Undefined if the specifier does not resolve to a file. */
  readonly file: string | undefined;
}

export type Resolver = (specifier: string, importer: string) => string | undefined;

// A lexical scan also works on a file with a syntax error, whose imports `agentmatic dev` must keep watching.
const importPattern =
  /\b(?:from|import|(import\s*\()|require\s*\()\s*(?:\/\*[^*]*\*\/\s*)?["'`]([^"'`\n]+)["'`](\s*(?:with\b|,\s*\{))?/g;
const commentLines = /^[ \t]*(?:\/\/|\* ).*$/gm;

/** Returns the imports with literal specifiers in `entry` and in the project files that it reaches. */
export function scanImports(entry: string, resolveImport: Resolver): ModuleImport[] {
  const imports: ModuleImport[] = [];
  const files = new Set([entry]);
  for (const importer of files) {
    for (const [, call, specifier = "", attributes] of readSource(importer).matchAll(importPattern)) {
      const file = resolveImport(specifier, importer);
      imports.push({
        importer,
        specifier,
        isDynamic: call !== undefined,
        hasAttributes: attributes !== undefined,
        file,
      });
      if (file !== undefined && isProjectFile(file)) files.add(file);
    }
  }
  return imports;
}

/** Resolves a relative specifier the way Node does, without guessing extensions. */
export function resolveExactly(specifier: string, importer: string): string | undefined {
  if (!specifier.startsWith(".")) return undefined;
  const path = resolve(dirname(importer), specifier);
  try {
    return statSync(path).isFile() ? path : undefined;
  } catch {
    return undefined;
  }
}

/** Returns true for the user's own files, including those of linked workspace packages. */
export function isProjectFile(file: string): boolean {
  return !file.includes(`${sep}node_modules${sep}`) && !isAgentmaticFile(file);
}

export function isAgentmaticFile(file: string): boolean {
  return ["src", "adapters", "bin", "dist"].some((folder) => file.startsWith(join(codeFolder, folder, sep)));
}

/** Returns a source file without its comment lines, or "" for any other file. */
export function readSource(file: string): string {
  if (!/\.[cm]?[jt]sx?$/.test(file)) return "";
  try {
    // Like the runtimes, this tolerates a comment in another encoding.
    return new TextDecoder().decode(readFileSync(file)).replace(commentLines, "");
  } catch {
    // The import itself reports a file that is missing or unreadable.
    return "";
  }
}

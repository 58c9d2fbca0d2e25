/** Lets `deno compile` resolve imports that were written for tsc or a bundler. */
import { existsSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { readTextFile } from "../../../adapters/host/config/read-text-file.ts";
import { isProjectFile, type ModuleImport, resolveExactly } from "../../loader/scan-imports.ts";

/** Writes an import map for `entries` into `folder` and returns its path, or undefined if Deno needs none. */
export async function writeImportMap(
  entries: readonly string[],
  project: string,
  folder: string,
): Promise<string | undefined> {
  const { resolveImports } = await import("../../loader/transpiler.ts");
  const scopes: Record<string, Record<string, string>> = {};
  for (const [index, found] of entries.flatMap(resolveImports).entries()) {
    const target = await findTarget(found, join(folder, `json-${index}.mjs`));
    if (target === undefined) continue;
    const importer = pathToFileURL(found.importer).href;
    scopes[importer] = { ...scopes[importer], [toAbsolute(found.specifier, importer)]: pathToFileURL(target).href };
  }
  if (Object.keys(scopes).length === 0) return undefined;
  const path = join(folder, "import-map.json");
  await writeFile(path, JSON.stringify({ imports: readConfiguredImports(join(project, "deno.json")), scopes }));
  return path;
}

/** Deno imports JSON only with an import attribute, so a plain import gets a module written to `jsonModule`. */
async function findTarget(found: ModuleImport, jsonModule: string): Promise<string | undefined> {
  const { importer, specifier, file, hasAttributes } = found;
  if (file === undefined || !isProjectFile(file)) return undefined;
  if (!file.endsWith(".json") || hasAttributes) return resolveExactly(specifier, importer) ? undefined : file;
  const text = readTextFile(file);
  const names = Object.keys(JSON.parse(text) ?? {}).filter((name) => /^(?!default$)[a-z_$][\w$]*$/i.test(name));
  const lines = [
    `const data = JSON.parse(${JSON.stringify(text)});`,
    "export default data;",
    ...names.map((name) => `const _${name} = data.${name}; export { _${name} as ${name} };`),
  ];
  await writeFile(jsonModule, lines.join("\n"));
  return jsonModule;
}

/** `--import-map` replaces the `imports` of deno.json, so they are carried over. */
function readConfiguredImports(config: string): Record<string, string> {
  if (!existsSync(config)) return {};
  const { imports = {} } = JSON.parse(readTextFile(config)) as { imports?: Record<string, string> };
  const result: Record<string, string> = {};
  for (const [name, target] of Object.entries(imports)) {
    result[name] = toAbsolute(target, pathToFileURL(config).href);
    // Unlike deno.json, a standard import map needs a second entry for a package's subpaths.
    if (/^(npm|jsr):.*[^/]$/.test(target)) result[`${name}/`] ??= `${target.replace(/:\/?/, ":/")}/`;
  }
  return result;
}

function toAbsolute(specifier: string, base: string): string {
  return specifier.startsWith(".") ? new URL(specifier, base).href : specifier;
}

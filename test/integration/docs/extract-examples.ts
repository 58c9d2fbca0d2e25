/** Extracts the `@example` blocks of the source's TSDoc comments, and completes them into programs. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../../support/imports.ts";
import type { Snippet } from "./extract-snippets.ts";

export interface Example {
  readonly file: string;
  readonly line: number;
  /** The example's lines, with a blank one in place of each fence. */
  readonly code: string;
}

const scopeFile = "test/fixtures/tsdoc/example-scope.ts";
/** `SnippetRunner` writes its files two folders below the root. */
const scopeModule = `../../${scopeFile}`;

export function listExamples(): Example[] {
  return globSync("{src,adapters,bin}/**/*.ts", { cwd: root })
    .sort()
    .flatMap((file) => readExamples(file, readFileSync(join(root, file), "utf8")));
}

/** An example ends at the next tag, or with its comment. */
export function readExamples(file: string, text: string): Example[] {
  return [...text.matchAll(/@example(.*?)(?=\n *\* @\w|\*\/)/gs)].map(({ 1: body, index }) => ({
    file,
    line: text.slice(0, index).split("\n").length,
    code: body!.replace(/^ *\*? ?(```\w*)?/gm, ""),
  }));
}

/**
 * Makes an example the body of a function, on the lines that it has in its file. The first line imports the names that it uses from
 * the scope fixture and the package. The example's own declarations shadow these, and its relative imports lead to the fixture.
 */
export function toSnippet({ file, line, code }: Example): Snippet {
  const importStatement = /^import .*$/gm;
  const ownImports = (code.match(importStatement) ?? []).join(" ").replace(/"\.\/[\w.]+"/g, `"${scopeModule}"`);
  const body = code.replace(importStatement, "").replace(/^export (default |\{.*\};)?/gm, "");
  const boundNames = new Set(ownImports.match(/\w+(?=,| \})/g));
  const imports = [...new Set(body.match(/(?<![\w.])\w+/g))]
    .filter((name) => importsByName.has(name) && !boundNames.has(name))
    .map((name) => importsByName.get(name));
  const header = `${ownImports} ${imports.join(" ")} export async function example() {`;
  return { page: file, line, flags: ["no-run"], code: `${header}${"\n".repeat(line - 1)}${body}\n}\n`, expected: [] };
}

/** The import statement of each name. The fixture takes precedence, and then the entry points in their order. */
const importsByName: ReadonlyMap<string, string> = listImports();

function listImports(): Map<string, string> {
  const read = (file: string) => readFileSync(join(root, file), "utf8");
  const imports = new Map<string, string>();
  const add = (name: string, module: string, modifier = "") => {
    if (!imports.has(name)) imports.set(name, `import ${modifier}{ ${name} } from "${module}";`);
  };
  for (const [statement] of read(scopeFile).matchAll(/^export .*$/gm))
    for (const [, isType, name] of listExportedNames(statement)) add(name!, scopeModule, isType ? "type " : "");
  const entries = JSON.parse(read("test/e2e/package/exports.json")) as Record<string, string[]>;
  for (const [entry, names] of Object.entries(entries))
    for (const name of names) add(name, `agentmatic${entry.slice(1)}`);
  return imports;
}

/** Matches the names in `export { a, b as c }`, in `export declare const a: A, b: B`, or in one other declaration. */
function listExportedNames(statement: string): Iterable<RegExpMatchArray> {
  if (/^export (type )?\{/.test(statement)) return statement.matchAll(/(type (?:\{ )?)?\b(\w+)(?=,| \})/g);
  if (statement.startsWith("export declare const"))
    return statement.replace(/\{.*\}/, "").matchAll(/()(?<=const |, )(\w+)(?=:)/g);
  return statement.matchAll(/^export (?:declare )?(?:(type)|const|function) (\w+)/g);
}

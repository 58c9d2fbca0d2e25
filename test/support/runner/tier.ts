/** Decides which command runs each test file, and in what kind of process. */
import { existsSync, globSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { parseSource, root } from "../imports.ts";

/** Each file is in exactly one tier. `npm test` runs the quick one, and `npm run test:NAME` each of the others. */
export const tiers = ["quick", "integration", "deploy", "models"] as const;
export type Tier = (typeof tiers)[number];

/** A tier, every file that needs only Node and npm, or both the quick and the integration tier. */
export type Selection = Tier | "without-tools" | "both";

const selection = (process.env.AGENTMATIC_TEST_TIER || "both") as Selection;

/** False under `npm test`, where nothing from tools/ is available. */
export const areToolsAllowed: boolean = selection !== "quick" && selection !== "without-tools";

/** Lists the files that need no tool, but take too long for the quick tier. `scripts/slow-tests.ts` writes it. */
export const slowListFile: string = join(root, "test", "slow-files.txt");

/** Tests get every server and tool through the first module, and the sources of releases from git through the second. */
const toolModules = ["test/support/tools.ts", "test/support/releases.ts"];
const importsByFile = new Map<string, readonly string[]>();

/** Returns the files of a selection, relative to the repository. */
export function selectTestFiles(selected: Selection = selection): string[] {
  const files = globSync(["test/**/*.test.ts", "examples/*/test/**/*.test.ts"], { cwd: root }).sort();
  if (selected === "both") return files.filter((file) => !separateTierOf(file));
  if (selected === "without-tools") return files.filter((file) => !needsTools(file));
  const slowFiles = readSlowList();
  return files.filter((file) => tierOf(file, slowFiles) === selected);
}

export function readSlowList(): ReadonlySet<string> {
  return new Set(readFileSync(slowListFile, "utf8").match(/^[^#\s].*/gm));
}

/** Smoke tests are in the quick tier whatever they cost. */
export function isSmokeTest(file: string): boolean {
  return file.startsWith("test/smoke/");
}

function tierOf(file: string, slowFiles: ReadonlySet<string>): Tier {
  return separateTierOf(file) ?? (slowFiles.has(file) || needsTools(file) ? "integration" : "quick");
}

/** These folders need root or download models. */
function separateTierOf(file: string): Tier | undefined {
  return (["deploy", "models"] as const).find((tier) => file.startsWith(`test/${tier}/`));
}

/** End-to-end tests and examples also install packages and run other programs, which their imports do not show. */
function needsTools(file: string): boolean {
  if (isSmokeTest(file)) return false;
  if (separateTierOf(file) || /^(test\/e2e|examples)\//.test(file)) return true;
  const reached = new Set([file]);
  for (const each of reached) for (const imported of listTestImports(each)) reached.add(imported);
  return toolModules.some((module) => reached.has(module)) || hasComputedImport(file);
}

/** Such a file may load any module, as those do that choose a store's harness by its name. */
function hasComputedImport(file: string): boolean {
  return /\bimport\(`/.test(readFileSync(join(root, file), "utf8"));
}

/** Returns the modules in test/ and scripts/ that a file loads. */
function listTestImports(file: string): readonly string[] {
  const imports =
    importsByFile.get(file) ??
    parseSource(file, readFileSync(join(root, file), "utf8"))
      .imports.filter(({ kind, specifier }) => kind !== "types" && specifier.startsWith("."))
      .map(({ specifier }) => join(dirname(file), specifier))
      .filter((path) => /^(test|scripts)\/.*\.ts$/.test(path) && existsSync(join(root, path)));
  importsByFile.set(file, imports);
  return imports;
}

/** Test files share processes, except those with a line `// @isolate REASON`. */
export function needsOwnProcess(file: string): boolean {
  return /^\/\/ @isolate \S/m.test(readFileSync(join(root, file), "utf8"));
}

/** Returns whether a file replaces, reloads or tracks modules, or has a line `// @vitest-loader REASON`. */
export function needsVitestLoader(file: string): boolean {
  const pattern = /\bvi\.(mock|doMock|resetModules|dynamicImportSettled)\(|^\/\/ @vitest-loader \S/m;
  return pattern.test(readFileSync(join(root, file), "utf8"));
}

/** Runs and type-checks snippets against the built package, in a git-ignored folder. */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, join, relative } from "node:path";
import { buildIfNeeded } from "../../../scripts/build.ts";
import { root } from "../../support/imports.ts";
import { run } from "../../support/process.ts";
import type { Snippet } from "./extract-snippets.ts";

const runTimeoutMs = 20_000;
const checkTimeoutMs = 120_000;
const printer = join(import.meta.dirname, "capture-console.ts");
const { exports: entries } = JSON.parse(readFileSync(join(root, "package.json"), "utf8")) as { exports: object };

export interface Printed {
  readonly line: number;
  readonly text: string;
}

/** Snippets written out as files. */
export class SnippetRunner {
  readonly #folder: string;

  constructor(snippets: readonly Snippet[]) {
    for (const snippet of snippets) checkEntries(snippet);
    // The folder is inside the repository, so that snippets can resolve this package and its dependencies.
    this.#folder = join(root, ".agentmatic", `docs-${process.pid}`);
    mkdirSync(this.#folder, { recursive: true });
    for (const snippet of snippets) writeFileSync(this.#file(snippet), this.#linkImports(snippet, snippets));
  }

  /** Type-checks all snippets with the repository's options, and returns a lookup for each snippet's errors. */
  async check(): Promise<(snippet: Snippet) => readonly string[]> {
    const built = await buildIfNeeded();
    if (!built.ok) throw new Error(`the package does not build: ${built.output}`);
    const project = join(this.#folder, "tsconfig.json");
    const up = relative(this.#folder, root);
    writeFileSync(project, JSON.stringify({ extends: `${up}/tsconfig.json`, include: ["./*.ts"] }));
    const tsc = join(root, "node_modules/typescript/bin/tsc");
    const { output, code } = await run(process.execPath, [tsc, "-p", project, "--pretty", "false"], {
      cwd: this.#folder,
      timeoutMs: checkTimeoutMs,
    });
    const lines = output.split("\n").filter((line) => line.trim() !== "");
    // An indented line continues the previous diagnostic.
    const diagnostics = lines.reduce<string[]>((all, line) => {
      if (/^\s/.test(line) && all.length > 0) all[all.length - 1] += `\n${line}`;
      else all.push(line);
      return all;
    }, []);
    const unattributed = diagnostics.filter((diagnostic) => !/^[\w.-]+\.\d+\.ts\(/.test(diagnostic));
    if (unattributed.length > 0 || (code !== 0 && diagnostics.length === 0))
      throw new Error(`tsc ended with ${code}:\n${output}`);
    return (snippet) => {
      const name = `${basename(this.#file(snippet))}(`;
      const lines = snippet.code.split("\n");
      return diagnostics
        .filter((diagnostic) => diagnostic.startsWith(name) && !isUnusedVariable(diagnostic, lines))
        .map((diagnostic) => diagnostic.replace(/^.*?\((\d+),\d+\)/, `${snippet.page}:$1`));
    };
  }

  /** Runs a snippet and returns its output. Throws with the page and line if it fails or times out. */
  async run(snippet: Snippet): Promise<readonly Printed[]> {
    const file = this.#file(snippet);
    const args = ["--disable-warning=ExperimentalWarning", "--import", printer, file];
    const { code, signal, output } = await run(process.execPath, args, {
      cwd: this.#folder,
      timeoutMs: runTimeoutMs,
      // All snippets load the same modules, so a shared compile cache speeds up their start.
      env: { NODE_COMPILE_CACHE: join(this.#folder, "cache"), NODE_OPTIONS: undefined, NO_COLOR: "1" },
    }).catch((thrown: Error) => {
      throw new Error(`${snippet.page}:${snippet.line}: ${thrown.message}`);
    });
    if (code === 0) return parsePrinted(output);
    const line = new RegExp(`${basename(file).replaceAll(".", "\\.")}:(\\d+)`).exec(output)?.[1] ?? snippet.line;
    throw new Error(`${snippet.page}:${line}: the snippet ended with ${signal ?? code}:\n${output}`);
  }

  [Symbol.dispose](): void {
    rmSync(this.#folder, { recursive: true, force: true });
  }

  /** Returns the code with each import of `./a.ts`, or of `@/a` as in Next.js, pointed at the page's snippet that is marked `file=a.ts`. */
  #linkImports({ page, code }: Snippet, snippets: readonly Snippet[]): string {
    return code.replace(/(?<=from "|import\(")[.@]\/[^"]+/g, (specifier) => {
      const name = specifier.slice(2) + (specifier.startsWith("@") ? ".ts" : "");
      const imported = snippets.findLast((other) => other.page === page && other.flags.includes(`file=${name}`));
      return imported ? `./${basename(this.#file(imported))}` : specifier;
    });
  }

  #file({ page, line }: Snippet): string {
    return join(this.#folder, `${page.replaceAll("/", "-")}.${line}.ts`);
  }
}

function checkEntries({ page, line, code }: Snippet): void {
  for (const [, entry = ""] of code.matchAll(/(?:from |import |import\()["']agentmatic(\/[\w/-]+)?["']/g)) {
    if (!Object.hasOwn(entries, `.${entry}`)) {
      throw new Error(`${page}:${line}: agentmatic${entry} is not an entry point of this package`);
    }
  }
}

/** Allows unused variables, which snippets often end with, but not unused imports. */
function isUnusedVariable(diagnostic: string, lines: readonly string[]): boolean {
  const line = Number(/\((\d+),\d+\): error TS6133/.exec(diagnostic)?.[1] ?? 0);
  return line > 0 && !lines[line - 1]!.startsWith("import");
}

function parsePrinted(output: string): Printed[] {
  const printed: Printed[] = [];
  for (const [, json] of output.matchAll(/^~printed~ (.*)$/gm)) {
    const [line, text] = JSON.parse(json!) as [number, string];
    printed.push({ line, text });
  }
  return printed;
}

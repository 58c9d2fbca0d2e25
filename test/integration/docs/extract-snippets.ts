/** Extracts the code snippets from README.md and docs/, preserving their line numbers. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../../support/imports.ts";

/** The output promised by a trailing comment: `console.log(…); // output`. */
export interface Expectation {
  /** Where the `console.log` begins. */
  readonly line: number;
  readonly text: string;
}

export interface Snippet {
  /** `docs/guides/graphs.md`. */
  readonly page: string;
  /** The line of the page on which the snippet starts. */
  readonly line: number;
  /**
   * Flags after `ts` in the fence. `no-run` only type-checks, `continued` extends the previous snippet, and
   * `continued=a` extends the snippet marked `name=a`. `file=a.ts` names a file that a test of the page writes.
   */
  readonly flags: readonly string[];
  /** The code, padded with blank lines so that its line numbers match the page. */
  readonly code: string;
  readonly expected: readonly Expectation[];
}

/** Pages with snippets, as paths from the root. */
export function listPages(): string[] {
  const names = readdirSync(join(root, "docs"), { recursive: true, encoding: "utf8" });
  const paths = names.filter((name) => name.endsWith(".md")).map((name) => `docs/${name.replaceAll("\\", "/")}`);
  return ["README.md", ...paths.sort()];
}

/** Derives a heading's anchor as GitHub does: lower case, no punctuation, and `-` for spaces. */
export function toAnchor(heading: string): string {
  return heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N}\s_-]/gu, "")
    .replace(/\s/g, "-");
}

export function snippetsOf(page: string): Snippet[] {
  return readSnippets(page, readFileSync(join(root, page), "utf8"));
}

/** Returns the `ts` code blocks that import this package or continue a snippet. Throws if a fence is not closed. */
export function readSnippets(page: string, text: string): Snippet[] {
  const lines = text.split(/\r?\n/);
  const snippets: Snippet[] = [];
  for (let index = 0; index < lines.length; index++) {
    const fence = /^(`{3,})\s*(.*)$/.exec(lines[index]!);
    if (!fence) continue;
    const end = lines.indexOf(fence[1]!, index + 1);
    if (end < 0) throw new Error(`${page}:${index + 1}: the fence is not closed`);
    const [language, ...flags] = fence[2]!.split(/\s+/);
    const body = lines.slice(index + 1, end);
    const importsPackage = body.some((line) => /["']agentmatic(\/[\w-]+)*["']/.test(line));
    if (language === "ts" && (importsPackage || flags.some((flag) => flag.startsWith("continued")))) {
      const before = findContinuedSnippet(flags, snippets, `${page}:${index + 1}`)?.code ?? "";
      const code = `${before}${"\n".repeat(index + 2 - before.split("\n").length)}${body.join("\n")}\n`;
      const expected = parseExpectations(code).filter(({ line }) => line > index + 1);
      snippets.push({ page, line: index + 2, flags, code, expected });
    }
    index = end;
  }
  return snippets;
}

/** Finds the snippet that a `continued` snippet extends. Throws if it does not exist. */
function findContinuedSnippet(
  marks: readonly string[],
  snippets: readonly Snippet[],
  location: string,
): Snippet | undefined {
  const mark = marks.find((candidate) => /^continued(=|$)/.test(candidate));
  if (mark === undefined) return undefined;
  const name = mark.replace("continued", "name");
  const before =
    mark === "continued" ? snippets.at(-1) : snippets.findLast((candidate) => candidate.flags.includes(name));
  if (!before) throw new Error(`${location}: "${mark}" refers to a snippet that does not exist`);
  return before;
}

/** Reads expected output from the comment on each statement's last line. */
function parseExpectations(code: string): Expectation[] {
  const lines = code.split("\n");
  const found: Expectation[] = [];
  lines.forEach((line, index) => {
    const comment = /;\s*\/\/\s?(.+)$/.exec(line);
    if (!comment) return;
    let start = index;
    // A multi-line statement starts at the same indentation as its closing bracket.
    const depth = line.search(/\S/);
    if (/^\s*[)\]}]/.test(line)) {
      do start--;
      while (start >= 0 && (lines[start]!.trim() === "" || lines[start]!.search(/\S/) > depth));
    }
    if (lines[start]?.includes("console.log(")) found.push({ line: start + 1, text: comment[1]!.trim() });
  });
  return found;
}

/** Compares output with an expectation. `…` is a wildcard, and line breaks count as spaces. */
export function matchesOutput(expected: string, printed: string): boolean {
  const pieces = collapseWhitespace(expected).split("…");
  const pattern = pieces.map((piece) => piece.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")).join(".*");
  return new RegExp(`^${pattern}$`).test(collapseWhitespace(printed));
}

function collapseWhitespace(text: string): string {
  return text.replace(/\s+/g, " ").trim();
}

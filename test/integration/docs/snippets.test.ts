import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { listPages, matchesOutput, readSnippets, type Snippet, snippetsOf } from "./extract-snippets.ts";
import { SnippetRunner } from "./snippet-runner.ts";

const snippets = listPages().flatMap(snippetsOf);
const snippetRunner = new SnippetRunner(snippets);
let diagnosticsOf: (snippet: Snippet) => readonly string[];

beforeAll(async () => {
  diagnosticsOf = await snippetRunner.check();
}, 130_000);
afterAll(() => snippetRunner[Symbol.dispose]());

describe("snippets in the README and the manual", () => {
  it.each(snippets.map((snippet) => [`${snippet.page}:${snippet.line}`, snippet] as const))(
    "%s",
    { timeout: 60_000 },
    async (_at, snippet) => {
      expect(diagnosticsOf(snippet)).toEqual([]);
      if (snippet.flags.includes("no-run")) return;
      const printed = await snippetRunner.run(snippet);
      for (const { line, text } of snippet.expected) {
        const actual = printed.filter((entry) => entry.line === line).map((entry) => entry.text);
        if (matchesOutput(text, actual.join(" "))) continue;
        const what = actual.length === 0 ? "nothing" : actual.join("\n");
        expect.fail(`${snippet.page}:${line} should print\n${text}\nbut printed\n${what}`);
      }
    },
  );
});

describe("snippet extraction", () => {
  it("takes ts fences that import the package, with the page's line numbers", () => {
    const page = [
      "# Page",
      "```ts",
      'import { END } from "agentmatic";',
      "console.log(END); // __end__",
      "```",
      "```ts no-run",
      'import { Coordinator } from "agentmatic/cluster";',
      "```",
      "```js",
      'import { END } from "agentmatic";',
      "```",
      "```ts",
      "const other = 1;",
      "```",
    ].join("\n");
    const found = readSnippets("page.md", page);
    expect(found.map(({ line, flags }) => [line, flags])).toEqual([
      [3, []],
      [7, ["no-run"]],
    ]);
    expect(found[0]!.code.split("\n")[3]).toBe("console.log(END); // __end__");
    expect(found[0]!.expected).toEqual([{ line: 4, text: "__end__" }]);
  });

  it("prepends the previous snippet to a continued one", () => {
    const first = ["```ts", 'import { END } from "agentmatic";', "console.log(END); // __end__", "```", "text"];
    const second = ["```ts continued", "// No import is needed.", "console.log(END); // __end__", "```"];
    const found = readSnippets("page.md", [...first, ...second].join("\n"))[1]!;
    expect(found.code.split("\n").slice(1, 8)).toEqual([...first.slice(1, 3), "", "", "", ...second.slice(1, 3)]);
    expect(found.expected).toEqual([{ line: 8, text: "__end__" }]);
  });

  it("continues a snippet by name", () => {
    const fence = (marks: string, code: string) =>
      ["```ts", marks, "\nimport 'agentmatic';\n", code, "\n```\n"].join(" ");
    const page = [fence("name=a", "const a = 1;"), fence("", "const b = 1;")].join("");
    const last = readSnippets("page.md", `${page}${fence("continued=a", "a;")}`)[2]!;
    expect(last.code).toContain("const a");
    expect(last.code).not.toContain("const b");
    expect(() => readSnippets("page.md", `${page}${fence("continued=c", "c;")}`)).toThrow("page.md:9:");
  });

  it("finds the start of a multi-line statement", () => {
    const page = [
      "```ts",
      'import "agentmatic";',
      "console.log(",
      "  await x,",
      "  {",
      "    a: 1,",
      "  },",
      "); // 1 2",
      "```",
    ];
    expect(readSnippets("page.md", page.join("\n"))[0]!.expected).toEqual([{ line: 3, text: "1 2" }]);
  });

  it("reports the line of an unclosed fence", () => {
    expect(() => readSnippets("page.md", "text\n```ts\nconst a = 1;")).toThrow("page.md:2");
  });

  it.each([
    ["{ a: 1 }", "{\n  a: 1\n}", true],
    ["{ a: 1 }", "{ a: 2 }", false],
    ["thread … ended", "thread 5f2 ended", true],
    ["thread … ended", "thread 5f2 failed", false],
    ["a.b", "axb", false],
    ["[ 1 ]", "[ 1 ] [ 2 ]", false],
  ])("compares the expectation %j with the output %j", (expected, printed, same) => {
    expect(matchesOutput(expected, printed)).toBe(same);
  });
});

describe("SnippetRunner", () => {
  const page = (...lines: string[]) =>
    readSnippets("page.md", ["```ts", 'import { END } from "agentmatic";', ...lines, "```"].join("\n"))[0]!;
  const withRunner = async <T>(snippet: Snippet, body: (programs: SnippetRunner) => Promise<T>): Promise<T> => {
    using runner = new SnippetRunner([snippet]);
    return await body(runner);
  };

  it("attributes output to the line that printed it", async () => {
    const snippet = page("await Promise.resolve();", "for (const a of [1, 2])", "  console.log({ a, END });");
    expect(await withRunner(snippet, (runner) => runner.run(snippet))).toEqual([
      { line: 5, text: "{ a: 1, END: '__end__' }" },
      { line: 5, text: "{ a: 2, END: '__end__' }" },
    ]);
  });

  it("names the line that threw", async () => {
    const snippet = page("", "throw new Error(END);");
    await expect(withRunner(snippet, (runner) => runner.run(snippet))).rejects.toThrow("page.md:4:");
  });

  it("rejects an import of an unknown entry point", () => {
    const snippet = readSnippets("page.md", '```ts\nimport "agentmatic/nowhere";\n```')[0]!;
    expect(() => new SnippetRunner([snippet])).toThrow("page.md:2");
  });
});

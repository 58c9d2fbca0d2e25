import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { root } from "../../support/imports.ts";
import { listPages, toAnchor } from "./extract-snippets.ts";

const maxCellWords = 45;
const maxPathWords = 10_000;

it(`no table cell has more than ${maxCellWords} words`, () => {
  const rows = listPages().flatMap((page) =>
    findRowsWithLongCells(readFileSync(join(root, page), "utf8")).map((line) => `${page}:${line}`),
  );
  expect(rows, "Write these rows as paragraphs.").toEqual([]);
});

it("counts the words of each cell, and does not end a cell at an escaped pipe", () => {
  const full = "word ".repeat(maxCellWords);
  const page = [`| ${full} | ${full} |`, `| ${full} more |`, `${full} in prose`, `  | ${full} \\| more |`];
  expect(findRowsWithLongCells(page.join("\n"))).toEqual([2, 4]);
});

it.each(["jobs", "agents"])(`the manual's path for %s has at most ${maxPathWords} words`, (name) => {
  const list = new RegExp(`^The path for \\*\\*${name}\\*\\*.*\n\n((?:.+\n)+)`, "m");
  const [, steps = ""] = list.exec(readFileSync(join(root, "docs/README.md"), "utf8")) ?? [];
  const parts = [...steps.matchAll(/\]\(([^)#]+)#?([^)]*)\)/g)].map(([, page, anchor]) => readPart(page!, anchor!));
  expect(parts.length).toBeGreaterThan(3);
  expect(parts).not.toContain("");
  const words = parts.join(" ").match(/\S+/g)!;
  expect(words.length, "Move a topic off the path.").toBeLessThanOrEqual(maxPathWords);
});

/** Returns a page of the manual, or the section of an anchor with its subsections. */
function readPart(page: string, anchor: string): string {
  const text = readFileSync(join(root, "docs", page), "utf8");
  if (anchor === "") return text;
  const headings = [...text.matchAll(/^(#{2,}) (.+)/gm)];
  const start = headings.find(([, , title]) => toAnchor(title!) === anchor);
  if (!start) return "";
  const end = headings.find((heading) => heading.index > start.index && heading[1]!.length <= start[1]!.length);
  return text.slice(start.index, end?.index);
}

/** Returns line numbers, starting at 1. */
function findRowsWithLongCells(markdown: string): number[] {
  return markdown.split("\n").flatMap((line, index) => {
    const cells = line.trimStart().startsWith("|") ? line.split(/(?<!\\)\|/) : [];
    return cells.some((cell) => cell.trim().split(/\s+/).length > maxCellWords) ? [index + 1] : [];
  });
}

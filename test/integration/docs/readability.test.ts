import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { root } from "../../support/imports.ts";
import { listPages } from "./extract-snippets.ts";

const maxCellWords = 45;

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

/** Returns line numbers, starting at 1. */
function findRowsWithLongCells(markdown: string): number[] {
  return markdown.split("\n").flatMap((line, index) => {
    const cells = line.trimStart().startsWith("|") ? line.split(/(?<!\\)\|/) : [];
    return cells.some((cell) => cell.trim().split(/\s+/).length > maxCellWords) ? [index + 1] : [];
  });
}

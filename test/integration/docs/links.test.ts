import { existsSync, globSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, it } from "vitest";
import { root } from "../../support/imports.ts";
import { listPages, toAnchor } from "./extract-snippets.ts";

const otherPages = globSync(["*.md", "deploy/README.md", "examples/*/README.md"], { cwd: root });

it.each([...new Set([...listPages(), ...otherPages])])("%s links to files and headings that exist", (page) => {
  const links = [...readProse(page).matchAll(/\]\((?!https?:)([^)#]*)(?:#([^)]+))?\)/g)];
  const broken = links.filter(([, path = "", anchor]) => {
    const target = path === "" ? page : join(dirname(page), path);
    return !existsSync(join(root, target)) || (anchor !== undefined && !listAnchors(target).includes(anchor));
  });
  expect(broken.map(([link]) => link)).toEqual([]);
});

/** Reads a Markdown page without its code blocks. */
function readProse(page: string): string {
  return readFileSync(join(root, page), "utf8").replace(/^```[\s\S]*?^```/gm, "");
}

function listAnchors(page: string): string[] {
  return [...readProse(page).matchAll(/^#{1,6}\s+(.+?)\s*$/gm)].map(([, heading = ""]) => toAnchor(heading));
}

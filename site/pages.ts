/** Gathers the site's pages: the manual, and the files of the repository that it links to. */
import { cpSync, existsSync, globSync, readFileSync, rmSync, statSync } from "node:fs";
import { dirname, join, relative, resolve } from "node:path";
import { env } from "node:process";

export const docs: string = env.SITE_DOCS ?? join(import.meta.dirname, "../docs");
/** Vite resolves packages from the folder of the pages, so they must be inside this one. */
export const pages: string = join(import.meta.dirname, ".pages");
export const apiLinksFile: string = join(pages, "api-links.json");
const root = join(docs, "..");
const outsideDocs = "repository";

/** Where a link leads: to another page, to a file that is served as text, or nowhere, for a folder without a README. */
export interface LinkTarget {
  readonly file: string;
  /** Relative to the site's root. */
  readonly sitePath: string | undefined;
}

/** Throws if a link leads to a file that does not exist. */
export function copyPages(): void {
  rmSync(pages, { recursive: true, force: true });
  cpSync(docs, pages, { recursive: true });
  // Iterating over a set also visits the pages that are added meanwhile.
  const found = new Set(globSync("**/*.md", { cwd: docs }).map((page) => join(docs, page)));
  for (const page of found) {
    const prose = readFileSync(page, "utf8").replace(/^```[\s\S]*?^```|`[^`\n]*`/gm, "");
    for (const [, image, path] of prose.matchAll(/(!?)\[[^\]]*\]\((?!\w+:)([^)#]+)[^)]*\)/g)) {
      const { file, sitePath } = resolveLink(page, path!);
      if (sitePath?.endsWith(".md")) {
        found.add(file);
        cpSync(file, join(pages, sitePath));
      } else if (image) cpSync(file, resolve(pages, dirname(sitePathOf(page)), path!));
      else if (sitePath) cpSync(file, join(pages, "public", sitePath));
    }
  }
}

export function resolveLink(page: string, path: string): LinkTarget {
  const target = resolve(dirname(page), decodeURI(path));
  if (!existsSync(target)) throw new Error(`Dead link in ${page}: ${path}`);
  const file = statSync(target).isDirectory() ? join(target, "README.md") : target;
  return existsSync(file) ? { file, sitePath: sitePathOf(file) } : { file: target, sitePath: undefined };
}

/** Returns the original of a copied page. */
export function originalOf(copy: string): string {
  const path = relative(pages, copy);
  return path.startsWith(`${outsideDocs}/`) ? join(root, relative(outsideDocs, path)) : join(docs, path);
}

/** Browsers download source files, but show `.txt`. */
function sitePathOf(file: string): string {
  const path = file.startsWith(`${docs}/`) ? relative(docs, file) : join(outsideDocs, relative(root, file));
  return /\.(md|json|png|svg)$/.test(path) ? path : `${path}.txt`;
}

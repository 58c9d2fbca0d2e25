import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { DefaultTheme } from "vitepress";

/** Makes a group of each section of the manual's index, so that a page is listed in one place. Only the first group starts open. */
export function readSidebar(docs: string): DefaultTheme.SidebarItem[] {
  const [, ...sections] = readFileSync(join(docs, "README.md"), "utf8").split(/^## /m);
  const listed = new Set<string>();
  const groups = sections.map((section, index) => {
    const items = [...section.matchAll(/\[([^\]]+)\]\((?!\.\.|\w+:)([^)#]+)\.md\)/g)].flatMap(([, text, page]) => {
      // A second entry would open its group too whenever the page is shown.
      if (listed.has(page!)) return [];
      listed.add(page!);
      return [{ text: toLabel(text!), link: `/${page!.replace(/README$/, "")}` }];
    });
    return { text: section.slice(0, section.indexOf("\n")), collapsed: index > 0, items };
  });
  return groups.filter(({ items }) => items.length > 0);
}

function toLabel(text: string): string {
  return (text[0]!.toUpperCase() + text.slice(1)).replaceAll("`", "");
}

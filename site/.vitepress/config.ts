import { readFileSync } from "node:fs";
import { join } from "node:path";
import { env } from "node:process";
import { slug } from "github-slugger";
import { defineConfig } from "vitepress";
import { apiLinksFile, docs, pages } from "../pages.ts";
import { renderRepositoryMarkdown } from "./repository-markdown.ts";
import { searchOptions } from "./search.ts";
import { readSidebar } from "./sidebar.ts";

const apiLinks = new Map<string, string>(JSON.parse(readFileSync(apiLinksFile, "utf8")));

// biome-ignore lint/style/noDefaultExport: VitePress reads its configuration from the default export
export default defineConfig({
  title: "agentmatic",
  description: "Durable agents and workflows in TypeScript, on your own machines.",
  base: env.SITE_BASE || "/",
  srcDir: pages,
  cacheDir: join(import.meta.dirname, "../node_modules/.cache"),
  rewrites: (path) => path.replace(/(^|\/)README\.md$/, "$1index.md"),
  // The manual links to the servers that its readers start.
  ignoreDeadLinks: [/^https?:\/\/(localhost|127\.0\.0\.1)\b/],
  head: [["link", { rel: "icon", href: "data:," }]],
  markdown: {
    // The pages link to their headings by GitHub's rules, and use braces as text.
    anchor: { slugify: (heading) => slug(heading) },
    attrs: { disable: true },
    config: (markdown) => renderRepositoryMarkdown(markdown, { apiLinks, repositoryUrl: env.SITE_REPOSITORY_URL }),
  },
  themeConfig: {
    nav: [
      { text: "Manual", link: "/" },
      // TypeDoc's pages are not routes of the VitePress application.
      { text: "API reference", link: "/api/index.html", target: "_self" },
    ],
    sidebar: readSidebar(docs),
    outline: [2, 3],
    search: { provider: "local", options: searchOptions },
  },
  vite: { build: { chunkSizeWarningLimit: 4_000, reportCompressedSize: false } },
});

/** Renders pages that are written to be read in the repository and the package, and so contain nothing for the site's sake. */
import { dirname, join, relative } from "node:path";
import type { MarkdownEnv, MarkdownRenderer } from "vitepress";
import { docs, originalOf, pages, resolveLink } from "../pages.ts";

interface Options {
  /** The address of each exported name in the API reference. */
  readonly apiLinks: ReadonlyMap<string, string>;
  /** The address under which the repository's files can be browsed. Without it, links lead to the site's copies. */
  readonly repositoryUrl: string | undefined;
}

type Token = ReturnType<MarkdownRenderer["parse"]>[number];

export function renderRepositoryMarkdown(markdown: MarkdownRenderer, options: Options): void {
  const { rules } = markdown.renderer;
  const { escapeHtml } = markdown.utils;
  const renderFence = rules.fence!;
  rules.fence = (tokens, index, ...rest) => {
    const { info, content } = tokens[index]!;
    if (info.trim() !== "mermaid") return renderFence(tokens, index, ...rest);
    return `<MermaidDiagram source="${escapeHtml(content)}" />`;
  };
  rules.code_inline = (tokens, index) => {
    const { content, meta } = tokens[index]!;
    // Vue would evaluate double braces.
    const code = `<code v-pre>${escapeHtml(content)}</code>`;
    // TypeDoc's pages are not routes of the VitePress application.
    return meta?.apiLink ? `<a href="${escapeHtml(meta.apiLink)}" target="_self">${code}</a>` : code;
  };
  markdown.core.ruler.push("repository-links", ({ tokens, env }) => {
    const { realPath, path } = env as MarkdownEnv;
    if (!path) return;
    const copy = realPath ?? path;
    const unlinkedNames = new Map(options.apiLinks);
    for (const [index, { children }] of tokens.entries()) {
      if (!children) continue;
      if (tokens[index - 1]?.type !== "heading_open") linkNames(children, unlinkedNames);
      for (const [at, token] of children.entries())
        if (token.type === "link_open") rewriteLink(children.slice(at), copy, options);
    }
  });
}

/**
 * Links the first use of each name on a page, as in `createApp` or `ctx.task(name, work)`. A plain word such as
 * `interrupt` is linked only as a call, because it may also be an option's value or a field.
 */
function linkNames(tokens: readonly Token[], unlinkedNames: Map<string, string>): void {
  let isInLink = false;
  for (const token of tokens) {
    if (token.type === "link_open" || token.type === "link_close") isInLink = token.type === "link_open";
    const name = token.type === "code_inline" && !isInLink && /^(?:new )?([\w.]+)(?:\(.*\))?$/.exec(token.content)?.[1];
    if (!name || !unlinkedNames.has(name) || /^[a-z]+$/.test(token.content)) continue;
    token.meta = { apiLink: unlinkedNames.get(name) };
    unlinkedNames.delete(name);
  }
}

/** `tokens` begin with the link. */
function rewriteLink(tokens: readonly Token[], copy: string, { repositoryUrl }: Options): void {
  const open = tokens[0]!;
  const href = open.attrGet("href")!;
  if (/^(\w+:|#)/.test(href)) return;
  const [path, fragment = ""] = href.split(/(?=#)/) as [string, string?];
  const { file, sitePath } = resolveLink(originalOf(copy), path);
  if (repositoryUrl && !file.startsWith(`${docs}/`))
    open.attrSet("href", `${repositoryUrl}/${relative(join(docs, ".."), file)}${fragment}`);
  else if (sitePath) {
    open.attrSet("href", relative(dirname(copy), join(pages, sitePath)).replace(/README\.md$/, "index.md") + fragment);
    if (!sitePath.endsWith(".md")) open.attrSet("target", "_self");
  } else for (const token of [open, tokens.find(({ type }) => type === "link_close")!]) token.type = "text";
}

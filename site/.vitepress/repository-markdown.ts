/** Renders pages that are written to be read in the repository and the package, and so contain nothing for the site's sake. */
import { existsSync } from "node:fs";
import { dirname, join, relative, resolve } from "node:path";
import type { MarkdownEnv, MarkdownRenderer } from "vitepress";

interface Options {
  readonly docs: string;
  /** The copy of `docs` that VitePress reads. */
  readonly pages: string;
  /** The address under which the repository's files can be browsed. Without it, links to them become text. */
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
  // Vue would evaluate double braces.
  rules.code_inline = (tokens, index) => `<code v-pre>${escapeHtml(tokens[index]!.content)}</code>`;
  markdown.core.ruler.push("repository-links", ({ tokens, env }) => {
    const { realPath, path } = env as MarkdownEnv;
    if (!path) return;
    const page = join(options.docs, relative(options.pages, realPath ?? path));
    for (const { children } of tokens)
      for (const [index, token] of (children ?? []).entries())
        if (token.type === "link_open") rewriteLink(children!.slice(index), page, options);
  });
}

/** `tokens` begin with the link. Throws if its file does not exist. */
function rewriteLink(tokens: readonly Token[], page: string, { docs, repositoryUrl }: Options): void {
  const open = tokens[0]!;
  const href = open.attrGet("href")!;
  if (/^(\w+:|#)/.test(href)) return;
  const [path, fragment = ""] = href.split(/(?=#)/) as [string, string?];
  const file = resolve(dirname(page), decodeURI(path));
  if (!existsSync(file)) throw new Error(`Dead link in ${page}: ${href}`);
  const inRepository = relative(join(docs, ".."), file);
  if (file.endsWith(".md") && !relative(docs, file).startsWith(".."))
    open.attrSet("href", path.replace(/README\.md$/, "index.md") + fragment);
  else if (repositoryUrl) open.attrSet("href", `${repositoryUrl}/${inRepository}${fragment}`);
  else {
    const close = tokens.find(({ type }) => type === "link_close")!;
    Object.assign(open, { type: "span_open", tag: "span", attrs: [["title", `In the repository: ${inRepository}`]] });
    Object.assign(close, { type: "span_close", tag: "span" });
  }
}

/** The search ranks the guides above the reference, and leaves out what only contributors need. */
import type { DefaultTheme } from "vitepress";

// VitePress sends these functions to the browser as text, so they can use nothing outside themselves.
export const searchOptions: DefaultTheme.LocalSearchOptions = {
  detailedView: true,
  _render: (source, env, markdown) =>
    /^(internals|repository)\//.test(env.relativePath) ? "" : markdown.render(source, env),
  miniSearch: {
    options: {
      // A search for "retry" must find "Retries".
      processTerm: (term) =>
        term
          .toLowerCase()
          .replace(/(?<=\w{3})ies$/, "y")
          .replace(/(?<=\w{2}[^s])s$/, ""),
    },
    searchOptions: {
      combineWith: "AND",
      boost: { title: 4, text: 1, titles: 2 },
      boostDocument: (id, _term, section) => {
        if (/\/(reference\/|known-issues|benchmarks|licences|index|#)/.test(id)) return 0.2;
        const depth = (section!.titles as unknown[]).length;
        return depth === 0 ? 2 : depth === 1 ? 1 : 0.7;
      },
    },
  },
};

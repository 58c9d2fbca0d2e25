/** Builds llms.txt, the manual's index for coding assistants, from docs/README.md and the headings of each page. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import manifest from "../../package.json" with { type: "json" };
import { root } from "../command.ts";

const introduction = `Paths are relative to this file, and the pages describe the installed version. Links to examples and sources need a
clone of the repository. When you write code:

- Import only from \`agentmatic\` and its subpaths, such as \`agentmatic/postgres\`.
- Define an agent, turn, workflow or graph without a checkpointer, list it in \`createApp\`, call \`app.start()\` at boot, and use \`app.graphs\`.
- A workflow, node or tool runs again from its start after a pause or crash. Put I/O in \`ctx.task\`, and give each call of a fan-out an \`id\`.
- A workflow's body, its code outside tasks, only computes, logs and makes durable calls. It holds no lock or resource across a wait. It may read \`Date\`, \`Math.random\` and \`crypto.randomUUID\`, which are the same in every replay.
- A task gets copies of its arguments and returns a copy of plain data. Pass data out through its result, never through an outer variable. Undo work in \`cleanup\`, not in \`finally\`.
- Wait with \`ctx.sleep\`, \`ctx.waitForSignal\` or \`ctx.interrupt\`, which survive a restart.
- Test without an API key by using \`scriptedModel\` and \`checkCrashes\` from \`agentmatic/testing\`.`;

export function llmsIndex(): string {
  const sections = readPage("README.md").split(/^## /m).slice(1);
  const blocks = sections.flatMap((section) => {
    const links = [...section.matchAll(/\[([^\]]+)\]\(([^)#]+\.md)\)/g)];
    return [`## ${section.split("\n")[0]}`, links.map(([, title, path]) => describePage(title!, path!)).join("\n")];
  });
  return `${["# agentmatic", `> ${manifest.description}`, introduction, ...blocks].join("\n\n")}\n`;
}

function describePage(title: string, path: string): string {
  const text = readPage(path);
  // The headings of a generated page are long lists of names.
  const headings = text.includes("<!-- Generated") ? null : text.match(/(?<=^## ).+/gm);
  return `- [${title}](docs/${path})${headings ? `: ${headings.join("; ")}` : ""}`;
}

function readPage(path: string): string {
  return readFileSync(join(root, "docs", path), "utf8").replace(/^```[\s\S]*?^```/gm, "");
}

/** Checks the manual's pictures against the renderer. Run vitest with `-u` to regenerate them. */
import { globSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it } from "vitest";
import { END, START } from "../../../src/engine/graph/execution-plan.ts";
import { Annotation } from "../../../src/engine/graph/state/channels.ts";
import { drawMermaid, drawSvg } from "../../../src/engine/picture/mod.ts";
import { StateGraph } from "../../../src/sdk/state-graph/state-graph.ts";
import { root } from "../../support/imports.ts";
import { nestedGraph } from "../../unit/engine/picture/chart-fixtures.ts";

const nothing = (): object => ({});
const state = { x: Annotation<unknown> };

const weather = new StateGraph(state)
  .addNode("agent", nothing)
  .addNode("tools", nothing)
  .addEdge(START, "agent")
  .addConditionalEdges("agent", () => END, { call: "tools", done: END })
  .addEdge("tools", "agent")
  .compile({ name: "weather", interruptBefore: ["tools"] });

const orders = new StateGraph(state)
  .addNode("check", nothing)
  .addNode("reserve", nothing)
  .addNode("approve", nothing)
  .addNode("ship", nothing)
  .addEdge(START, "check")
  .addEdge("check", "reserve")
  .addEdge("check", "approve")
  .addEdge(["reserve", "approve"], "ship")
  .addEdge("ship", END)
  .compile({ name: "orders" });

const interruptedState = { next: ["approve"], finished: ["reserve"], interrupted: ["approve"] };

const pictures: Readonly<Record<string, string>> = {
  "orders.svg": drawSvg(orders, { state: interruptedState }),
  "team.svg": drawSvg(nestedGraph(), { xray: 1 }),
  "weather.svg": drawSvg(weather, { title: "Weather", direction: "LR" }),
};

const page = readFileSync(join(root, "docs/guides/graphs.md"), "utf8");

describe("docs/guides/graphs.md", () => {
  it.each(Object.entries(pictures))("%s is up to date", async (name, svg) => {
    await expect(svg).toMatchFileSnapshot(join(root, "docs/pictures", name));
  });

  it("embeds every graph picture, and no picture is unused", () => {
    for (const name of Object.keys(pictures)) expect(page).toContain(`(../pictures/${name})`);
    const pages = globSync("docs/**/*.md", { cwd: root }).map((file) => readFileSync(join(root, file), "utf8"));
    const unused = readdirSync(join(root, "docs/pictures")).filter(
      (name) => !pages.some((text) => text.includes(name)),
    );
    expect(unused).toEqual([]);
  });

  it("shows the Mermaid output of the first graph", () => {
    expect(page).toContain(`\`\`\`mermaid\n${drawMermaid(weather)}\`\`\``);
  });
});

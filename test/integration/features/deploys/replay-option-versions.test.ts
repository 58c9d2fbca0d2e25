/** Versions that differ only in `replay: "named"` are one, so deleting the option changes nothing for unfinished runs. */

import { describe, expect, test, vi } from "vitest";
import { z } from "zod";
import type { CompileOptions } from "../../../../src/engine/graph/compiler/graph-draft.ts";
import { isVersionOf } from "../../../../src/engine/graph/compiler/graph-version.ts";
import { graphStructure } from "../../../../src/engine/graph/graph-structure.ts";
import type { StateGraphCompileOptions } from "../../../../src/mod.ts";
import {
  Agent,
  Annotation,
  Command,
  entrypoint,
  MemorySaver,
  type NodeRunContext,
  START,
  StateGraph,
  tool,
} from "../../../../src/mod.ts";
import { type CatalogEntry, linkEquivalents, readCatalog } from "../../../../src/run/versions/graph-version-catalog.ts";
import { obstacleToAutomaticMove, startPosition } from "../../../../src/run/versions/run-version-compatibility.ts";
import { scriptedModel } from "../../../../src/testing/mod.ts";
import { Site } from "../../../support/simulation/site.ts";

const named = { replay: "named" } as const;
const state = { out: Annotation<unknown>() };

function oneNode(body: (ctx: NodeRunContext) => unknown, options: CompileOptions & { checkpointer?: MemorySaver }) {
  return new StateGraph(state)
    .addNode("work", async (_, ctx) => ({ out: await body(ctx) }))
    .addEdge(START, "work")
    .compile({ name: "flow", ...options });
}

function parentOf(subgraphs: readonly ReturnType<typeof oneNode>[], options: StateGraphCompileOptions = {}) {
  const graph = new StateGraph(state);
  for (const [index, subgraph] of subgraphs.entries())
    graph.addNode(`sub${index}`, subgraph).addEdge(index === 0 ? START : `sub${index - 1}`, `sub${index}`);
  return graph.compile({ name: "flow", ...options });
}

describe("isVersionOf", () => {
  const leaf = (options: CompileOptions) => oneNode(() => 1, options);
  const family = (...options: CompileOptions[]) => parentOf(options.slice(1).map(leaf), options[0]).plan;

  test("knows every combination of the option in a graph and its subgraphs, and nothing else", () => {
    const plans = [{}, named].flatMap((a) => [{}, named].flatMap((b) => [{}, named].map((c) => family(a, b, c))));
    expect(new Set(plans.map(({ version }) => version)).size).toBe(8);
    for (const plan of plans) expect(plans.filter(({ version }) => isVersionOf(plan, version))).toEqual(plans);
    expect(isVersionOf(plans[0]!, family(named, { versionSalt: "2" }, {}).version)).toBe(false);
    expect(isVersionOf(leaf({ version: "1" }).plan, leaf(named).plan.version)).toBe(false);
  });

  test("knows the uniform combinations of very many subgraphs", () => {
    const [before, after] = [named, {}].map((options) => family(...Array(41).fill(options)));
    expect(isVersionOf(after!, before!.version)).toBe(true);
  });
});

test("a bare checkpointer resumes a graph and its subgraph without calling migrate", async () => {
  const [checkpointer, migrate] = [new MemorySaver(), vi.fn((stored) => stored)];
  const charge = vi.fn();
  const build = (options: object) => {
    const inner = oneNode(async (ctx) => [await ctx.task("charge", charge), ctx.interrupt("ok?")][1], {
      migrate,
      ...options,
    });
    return parentOf([inner], { checkpointer, migrate, ...options });
  };
  await build(named).invoke({}, { threadId: "t" });
  expect(await build({}).invoke(new Command({ resume: "yes" }), { threadId: "t" })).toEqual({ out: "yes" });
  expect([migrate.mock.calls.length, charge.mock.calls.length]).toEqual([0, 1]);
});

test.each(["graph", "subgraph", "entrypoint"])("an app continues the waiting run of a %s", async (kind) => {
  const [site, migrate] = [new Site(), vi.fn((stored) => stored)];
  const body = async (ctx: NodeRunContext) => [await site.task(ctx, "charge"), await ctx.waitForSignal("go")];
  const build = (options: object) => {
    if (kind === "entrypoint") return entrypoint({ name: "flow", ...options }, (_input, ctx) => body(ctx));
    return kind === "graph" ? oneNode(body, { migrate, ...options }) : parentOf([oneNode(body, options)], { migrate });
  };
  await site.deploy({ flow: build(named) });
  await site.submit("r", {});
  expect(await site.findings({ flow: build({}) })).toEqual(["continues 1: same wait"]);
  await site.deploy({ flow: build({}) });
  await site.signal("r", "go");
  await site.ports.advance(60_000);
  expect([(await site.get("r")).status, site.effects, migrate.mock.calls]).toEqual(["succeeded", ["charge"], []]);
  const [before, after] = await readCatalog(site.options.store as MemorySaver, "flow");
  expect(before!.normalizedVersion).toBe(after!.version);
});

describe("a move between the catalog entries of release 0.6 and this one", () => {
  const agentWith = (approval: boolean, isNamed: boolean) => {
    const refund = tool({ name: "refund", description: "Refunds.", input: z.object({}), approval, execute: () => "" });
    const builder = Agent.builder("flow").llm(scriptedModel([])).tools([refund]);
    return (isNamed ? builder.replay("named") : builder).build().graph.plan;
  };
  const findObstacle = (source: CatalogEntry, target: ReturnType<typeof agentWith>) => {
    const entry = { ...graphStructure(target), pinned: source.pinned };
    const catalog = linkEquivalents([source, entry], target.listEquivalentVersions?.());
    return obstacleToAutomaticMove({ catalog, from: source.version, to: entry.version, position: startPosition });
  };

  test("ignores pinning, unless the agent's tools have changed too", () => {
    const source = { ...graphStructure(agentWith(true, true)), pinned: true };
    expect(source.version).toContain("+tools.");
    expect(findObstacle(source, agentWith(true, false))).toBeUndefined();
    expect(findObstacle(source, agentWith(false, false))).toContain("pinned");
    expect(findObstacle({ ...source, pinned: false }, agentWith(false, false))).toBeUndefined();
  });

  test("ignores that an entrypoint was positional", () => {
    const structure = graphStructure(entrypoint({ name: "flow", version: "1" }, () => 1).plan);
    const parts = structure.parts!.map((part) => (part.kind === "entrypoint" ? { ...part, detail: "" } : part));
    const target = entrypoint({ name: "flow", version: "2" }, () => 1).plan;
    expect(findObstacle({ ...structure, parts, pinned: false }, target)).toBeUndefined();
  });
});

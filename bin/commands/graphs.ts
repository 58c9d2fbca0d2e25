/** `agentmatic graphs …`: lists and draws a module's graphs, and manages their versions in the store. */

import { writeFile } from "node:fs/promises";
import process from "node:process";
import { type Command, Option } from "commander";
import { registerGraphs, retireGraph } from "../../adapters/cluster/graph-catalog.ts";
import { collectPlans } from "../../adapters/host/config/exported-graphs.ts";
import { escapeControls } from "../../adapters/host/logging/escape-controls.ts";
import { invalid } from "../../src/errors.ts";
import type { GraphDescription } from "../../src/run/api/timeline-and-graph-api.ts";
import { graphRefOf } from "../../src/run/versions/graph-version.ts";
import type { GraphRef } from "../../src/run/worker-protocol-types.ts";
import { listGraphs } from "../../src/server/runs-service/operations/list-graphs.ts";
import { withConfiguredStore } from "../project/configured-store.ts";
import { loadGraphs } from "../project/load-graphs.ts";
import { formatTable, outputFor } from "./output.ts";
import { appOption, storeOption } from "./store-option.ts";

interface DrawOptions {
  readonly format: "mermaid" | "svg";
  readonly out?: string;
}

interface StoreOptions {
  readonly store?: string;
}

export function defineGraphs(graphs: Command): void {
  graphs
    .command("list <module>")
    .description("list graph names and versions")
    .action(async (module: string, _options: object, command: Command) => {
      const plans = collectPlans(await loadGraphs(module, process.cwd()), module);
      printVersions(command, plans.map(graphRefOf));
    });

  graphs
    .command("draw <module> [graph]")
    .description("render a graph as a diagram")
    .addOption(new Option("--format <format>", "output format").choices(["mermaid", "svg"]).default("mermaid"))
    .option("--out <file>", "write to this file instead of stdout")
    .action(async (module: string, name: string | undefined, { format, out }: DrawOptions) => {
      const plans = collectPlans(await loadGraphs(module, process.cwd()), module);
      const names = plans.map((plan) => plan.name).join(", ");
      const plan =
        name === undefined && plans.length === 1 ? plans[0] : plans.find((candidate) => candidate.name === name);
      if (!plan)
        throw invalid(
          "graph",
          name === undefined ? `is required; choose one of ${names}` : `"${name}" is not one of ${names}`,
        );
      const { drawMermaid, drawSvg } = await import("../../src/engine/picture/mod.ts");
      const picture = format === "svg" ? drawSvg(plan) : drawMermaid(plan);
      if (out === undefined) process.stdout.write(`${escapeControls(picture.trimEnd())}\n`);
      else await writeFile(out, picture);
    });

  addCatalogCommands(graphs);
}

function addCatalogCommands(graphs: Command): void {
  graphs
    .command("versions")
    .description("list the graph versions that the store has recorded")
    .option(...storeOption)
    .option(...appOption)
    .action(async (options: StoreOptions, command: Command) => {
      const recorded = await withConfiguredStore(options, listGraphs);
      const rows = recorded.map((graph) => ({ name: graph.name, version: graph.version, status: statusOf(graph) }));
      outputFor(command).print(rows, () => formatTable(["GRAPH", "VERSION", "STATUS"], rows.map(Object.values)));
    });

  graphs
    .command("register <module>")
    .description("accept runs of a module's graphs before their workers start, or again after retiring them")
    .option(...storeOption)
    .option(...appOption)
    .action(async (module: string, options: StoreOptions, command: Command) => {
      const exported = await loadGraphs(module, process.cwd());
      printVersions(command, await withConfiguredStore(options, (store) => registerGraphs(store, exported)));
    });

  graphs
    .command("retire <graph> [version]")
    .description("reject new runs of a graph, or of one of its versions")
    .option(...storeOption)
    .option(...appOption)
    .action(async (name: string, version: string | undefined, options: StoreOptions, command: Command) => {
      printVersions(command, await withConfiguredStore(options, (store) => retireGraph(store, name, { version })));
    });
}

function printVersions(command: Command, refs: readonly GraphRef[]): void {
  outputFor(command).print(refs, () => refs.map(({ name, version }) => `${name} ${version}`).join("\n"));
}

function statusOf({ retired, pending, current }: GraphDescription): string {
  if (retired) return "retired";
  if (pending) return "pending";
  return current ? "current" : "deployed";
}

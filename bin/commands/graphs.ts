/** `agentmatic graphs …`: lists and draws a module's graphs. */

import { writeFile } from "node:fs/promises";
import process from "node:process";
import { type Command, Option } from "commander";
import { collectPlans } from "../../adapters/host/config/exported-graphs.ts";
import { escapeControls } from "../../adapters/host/logging/escape-controls.ts";
import { invalid } from "../../src/errors.ts";
import { graphRefOf } from "../../src/run/graph-version.ts";
import { loadGraphs } from "../loader/load-graphs.ts";
import { outputFor } from "./output.ts";

interface DrawOptions {
  readonly format: "mermaid" | "svg";
  readonly out?: string;
}

export function addGraphs(program: Command): void {
  const graphs = program.command("graphs").description("list and draw a module's graphs");

  graphs
    .command("list <module>")
    .description("list graph names and versions")
    .action(async (module: string, _options: object, command: Command) => {
      const plans = collectPlans(await loadGraphs(module, process.cwd()), module);
      const refs = plans.map(graphRefOf);
      outputFor(command).print(refs, () => refs.map(({ name, version }) => `${name} ${version}`).join("\n"));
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
      const { drawMermaid, drawSvg } = await import("../../src/picture/mod.ts");
      const picture = format === "svg" ? drawSvg(plan) : drawMermaid(plan);
      if (out === undefined) process.stdout.write(`${escapeControls(picture.trimEnd())}\n`);
      else await writeFile(out, picture);
    });
}

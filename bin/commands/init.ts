/** `agentmatic init`: creates a small working project. */
import { statSync } from "node:fs";
import { resolve } from "node:path";
import { type Command, Option } from "commander";
import type { RuntimeName } from "../../adapters/host/create-runtime.ts";
import { invalid } from "../../src/errors.ts";
import { type TemplateName, templates } from "../init/templates.ts";
import { detectRuntime, toolchains } from "../init/toolchains.ts";

interface Flags {
  readonly template?: TemplateName;
  readonly runtime?: RuntimeName;
  readonly region?: string;
}

export function defineInit(init: Command): void {
  init
    .addOption(
      new Option(
        "--template <name>",
        "a chat, a chat on an AI SDK agent, only a JSON API, or a chat in Next.js (default: chat)",
      ).choices(Object.keys(templates)),
    )
    .addOption(new Option("--runtime <name>", "target runtime (default: detected)").choices(Object.keys(toolchains)))
    .addOption(
      new Option("--region <region>", "pin the project to this region's zone, such as the EU for eu-west-1").env(
        "AGENTMATIC_REGION",
      ),
    )
    .action(async (dir: string | undefined, flags: Flags) => {
      const folder = resolve(dir ?? ".");
      if (statSync(folder, { throwIfNoEntry: false })?.isFile())
        throw invalid("dir", `${dir} is a file; pass a directory`);
      const runtime = flags.runtime ?? detectRuntime(folder);
      const { commandsFor, createProject, defaultTemplate } = await import("../init/create-project.ts");
      const template = flags.template ?? defaultTemplate(folder, runtime);
      const kept = createProject(folder, runtime, { template, region: flags.region });
      const { install, run } = commandsFor(folder, runtime);
      console.log(`Created a ${runtime} project in ${folder}, with a copy of agentmatic in vendor/.`);
      if (!flags.template && template === "api") console.log("Left out the chat, which would overwrite your files.");
      if (kept.length > 0) console.log(`Kept your ${kept.join(", ")}.`);
      console.log("The manual is in vendor/agentmatic/docs. Point a coding assistant to vendor/agentmatic/llms.txt.");
      console.log(`\nIn that directory, run:\n  ${install}\n  ${run} test\n  ${run} dev`);
    });
}

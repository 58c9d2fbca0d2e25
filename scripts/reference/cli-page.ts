import { execFileSync } from "node:child_process";
import { join } from "node:path";
import type { Command } from "commander";
import { makeProgram, type ProgramOptions } from "../../bin/commands/program.ts";
import { root } from "../command.ts";
import { page } from "./markdown.ts";

// The other options are used only when a command runs.
const program = await makeProgram({ version: "0" } as ProgramOptions);

export function cliPage(): string {
  return page(
    "Command-line reference",
    "The `--help` text of every command. For an introduction, see [The console and commands](../operations/console.md).",
    ...commandSections(program, []),
    executableSection("agentmatic-worker"),
  );
}

function commandSections(command: Command, parents: readonly string[]): string[] {
  const path = [...parents, command.name()];
  const output: string[] = [];
  command.configureOutput({ writeOut: (text) => output.push(text), getOutHelpWidth: () => 110 }).outputHelp();
  return [section(path, output.join("")), ...command.commands.flatMap((child) => commandSections(child, path))];
}

function executableSection(name: string): string {
  const args = ["--no-warnings", join(root, "bin", `${name}.ts`), "--help"];
  return section([name], execFileSync(process.execPath, args, { encoding: "utf8" }));
}

function section(path: readonly string[], help: string): string {
  return `${"#".repeat(path.length + 1)} ${path.join(" ")}\n\n\`\`\`text\n${help.trim()}\n\`\`\``;
}

import { type Command, CommanderError } from "commander";
import { expect, test } from "vitest";
import { makeProgram, type ProgramOptions } from "../../../../bin/commands/program.ts";

test.each([
  ["runs", "list", "--limit", "x"],
  ["runs", "list", "--limit", "1001"],
  ["threads", "history", "t", "--limit", "0"],
  ["dev", "graphs.ts", "--workers", "1.5"],
  ["doctor", "--cores", "many"],
])("%s %s rejects an invalid number while parsing and names the option", async (...args) => {
  const stderr: string[] = [];
  const program = await makeProgram({
    version: "1",
    worker: { script: "none", args: [] },
    modules: { worker: "", liveness: "" },
  });
  const quiet = (command: Command): void => {
    command.exitOverride().configureOutput({ writeErr: (text) => stderr.push(text) });
    command.commands.forEach(quiet);
  };
  quiet(program);
  await expect(program.parseAsync(args, { from: "user" })).rejects.toBeInstanceOf(CommanderError);
  expect(stderr.join("")).toContain(args.at(-2));
});

test.each([
  [["--help"], []],
  [["--json", "runs", "list"], ["runs"]],
  [["help", "serve"], ["serve"]],
])("%j loads only the subcommands %j", async (args, names) => {
  expect(await loadedSubcommands(args)).toEqual(names);
});

test("shell completion loads every subcommand", async () => {
  expect(await loadedSubcommands(["complete", "--", ""])).toEqual(await loadedSubcommands());
});

async function loadedSubcommands(args?: string[]): Promise<string[]> {
  const program = await makeProgram({ version: "1" } as ProgramOptions, args);
  return program.commands.filter(({ options, commands }) => options[0] ?? commands[0]).map((command) => command.name());
}

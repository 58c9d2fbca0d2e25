#!/usr/bin/env node
import { extname, join } from "node:path";
import process from "node:process";
import { CommanderError } from "commander";
import { keepOlderStores } from "../adapters/host/config/migration-switch.ts";
import { markCommandProcess } from "../adapters/host/config/startup-recovery-switch.ts";
/** The command line: `agentmatic dev ./graphs.ts`, `agentmatic runs search`, … */
import { escapeControls } from "../adapters/host/logging/escape-controls.ts";
import { setProcessTitle } from "../adapters/host/processes/runtime-arguments.ts";
import { AgentmaticError, errorValue } from "../src/errors.ts";
import { packageVersion } from "../src/util/package-version.ts";
import { handleClosedPipes } from "./closed-pipes.ts";
import { makeProgram } from "./commands/program.ts";
import { patchBeforeUserCode } from "./loader/patch-before-user-code.ts";
import { explainMissingStore } from "./settings/explain-missing-store.ts";

const { dirname, filename } = import.meta;
const extension = extname(filename);
const workerFile = join(dirname, `agentmatic-worker${extension}`);
const modules = {
  worker: join(dirname, `worker${extension}`),
  liveness: join(dirname, "..", "adapters", "host", "liveness", `liveness-thread${extension}`),
};

setProcessTitle("agentmatic");
markCommandProcess();
patchBeforeUserCode();

// Bundlers merge shared modules into this one, and a chunk that imports them would deadlock on a top-level await.
void main();

async function main(): Promise<void> {
  const options = { version: packageVersion, worker: { script: workerFile, args: [] }, modules };
  const program = await makeProgram(options, process.argv.slice(2));
  const isServer = () => ["serve", "dev"].includes(program.args[0] ?? "");
  program.hook("preAction", () => {
    // Servers execute runs, and `import` and `store` set up the target that they are given.
    if (!isServer() && !["import", "store"].includes(program.args[0] ?? "")) keepOlderStores();
  });
  // A command that follows a run would otherwise never end. Shells report death by SIGPIPE as 141.
  handleClosedPipes(() => {
    if (!isServer()) process.exit(process.exitCode ?? 141);
  });
  try {
    await program.parseAsync();
  } catch (caught) {
    const thrown = explainMissingStore(caught);
    if (program.opts().json && AgentmaticError.is(thrown))
      process.stdout.write(`${escapeControls(JSON.stringify({ error: errorValue(thrown) }))}\n`);
    process.exitCode = exitCodeOf(thrown);
  }
  // Servers import the user's code, whose timers and connections would keep the process alive.
  if (isServer()) process.stderr.write("", () => process.exit());
  // So does `check`, whose report must be written in full first.
  else if (program.args[0] === "check") process.stdout.write("", () => process.stderr.write("", () => process.exit()));
}

function exitCodeOf(thrown: unknown): number {
  // Commander has already printed its message. It also throws after --help and --version.
  if (thrown instanceof CommanderError) return thrown.exitCode === 0 ? 0 : 2;
  const known = AgentmaticError.is(thrown);
  const message = known ? thrown.message : thrown instanceof Error ? thrown.stack : thrown;
  process.stderr.write(escapeControls(`agentmatic: ${message}\n`));
  return AgentmaticError.is(thrown, "InvalidArgument") ? 2 : 1;
}

#!/usr/bin/env node
import process from "node:process";
import { CommanderError } from "commander";
import { environment } from "../adapters/host/config/environment.ts";
import { openStore } from "../adapters/host/config/open-store-from-url.ts";
import { redactArgs } from "../adapters/host/config/redact-error-values.ts";
import { loadSaverWrapper } from "../adapters/host/config/saver-wrappers-from-env.ts";
/** Imports threads from a LangGraph.js database: `agentmatic-import --from postgres://… --to sqlite:./runs.db`. */
import { escapeControls, escapeLine } from "../adapters/host/logging/escape-controls.ts";
import { packageVersion } from "../adapters/host/package-info.ts";
import { AgentmaticError, invalid } from "../src/errors.ts";
import { MemorySaver } from "../src/storage/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../src/storage/checkpoint/saver.ts";
import { handleClosedPipes } from "./closed-pipes.ts";
import { formatCount } from "./commands/format-count.ts";
import { createImportCommand, type Flags } from "./import-cli/flags.ts";

// Setting the title hides the arguments, which may contain passwords, from the process list.
process.title = "agentmatic-import";
handleClosedPipes();

try {
  process.exitCode = await main();
} catch (thrown) {
  const isExpected = AgentmaticError.is(thrown) || thrown instanceof CommanderError;
  const message = isExpected ? redactArgs(thrown.message, process.argv.slice(2)) : (thrown as Error).stack;
  process.stderr.write(escapeControls(`agentmatic-import: ${message}\n`));
  process.exitCode = AgentmaticError.is(thrown, "InvalidArgument") || thrown instanceof CommanderError ? 2 : 1;
}

async function main(): Promise<number> {
  const flags = parse();
  if (!flags) return 0;
  const { importThreads, openSource } = await import("../adapters/langgraph/mod.ts");
  const wrap = await loadSaverWrapper(environment());
  const source = await openSource(flags.from, flags.schema === undefined ? {} : { schema: flags.schema });
  const opened = openStore(flags.to, { field: "--to" }).catch(async (thrown: unknown) => {
    // An open source connection would keep the process running.
    await source.close();
    throw thrown;
  });
  const store = wrap(await opened);
  try {
    if (!flags.dryRun) await store.setup();
    const target = flags.dryRun ? await dryRunTarget(store) : store;
    const { threads, checkpoints, writes } = await importThreads(source, target, {
      ...(flags.thread ? { threads: flags.thread } : {}),
      ...(flags.dryRun ? { dryRun: true } : {}),
      onThread({ threadId, outcome, checkpoints: count, error }) {
        const result = error
          ? `failed: ${error.message}`
          : `${outcome}${outcome === "imported" ? `, ${formatCount(count, "checkpoint")}` : ""}`;
        process.stdout.write(`${escapeLine(threadId)}: ${escapeLine(result)}\n`);
      },
    });
    const { imported, there, taken, empty, failed } = threads;
    const verb = flags.dryRun ? "would be imported" : "imported";
    process.stdout.write(
      `${formatCount(imported, "thread")} ${verb} with ${formatCount(checkpoints, "checkpoint")} and ${formatCount(writes, "write")}; ${there} already imported, ${taken} with a conflicting ID, ${empty} empty, ${failed} failed\n`,
    );
    return taken + failed > 0 ? 1 : 0;
  } finally {
    await source.close();
    await store.close();
  }
}

/** A dry run must not initialize the store, so an empty in-memory one stands in for a store that is not set up. */
async function dryRunTarget(store: Saver): Promise<Saver> {
  try {
    await store.identity();
    return store;
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "FailedPrecondition")) throw thrown;
    return new MemorySaver();
  }
}

function parse(): Flags | undefined {
  const command = createImportCommand(packageVersion);
  try {
    command.parse(process.argv);
  } catch (thrown) {
    if (thrown instanceof CommanderError && thrown.exitCode === 0) return undefined;
    throw thrown;
  }
  const flags = command.opts<Omit<Flags, "to"> & { to?: string }>();
  // The variable is not the option's default, because --help would print it with its password.
  const to = flags.to ?? environment().AGENTMATIC_STORE;
  if (!to) throw invalid("--to", "is missing, and AGENTMATIC_STORE is not set");
  return { ...flags, to };
}

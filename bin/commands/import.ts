/** `agentmatic import`, which copies threads from a LangGraph.js database into a store. */
import process from "node:process";
import type { Command } from "commander";
import { environment } from "../../adapters/host/config/environment.ts";
import { loadSaverWrapper } from "../../adapters/host/config/saver-wrappers-from-env.ts";
import { escapeLine } from "../../adapters/host/logging/escape-controls.ts";
import { openStore } from "../../adapters/open-store/open-store-from-url.ts";
import { AgentmaticError, invalid } from "../../src/errors.ts";
import { MemorySaver } from "../../src/storage/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { formatCount } from "./format-count.ts";
import { outputFor } from "./output.ts";

interface ImportOptions {
  readonly from: string;
  readonly to?: string;
  readonly schema?: string;
  readonly thread?: readonly string[];
  readonly dryRun?: boolean;
}

const help = `
Reads the tables of @langchain/langgraph-checkpoint-postgres or -sqlite without
modifying them. Each thread is imported completely or not at all. Run the command
again to resume an interrupted import. Exits with 1 if any thread could not be imported.

Environment variables:
  AGENTMATIC_STORE                 default for --to
  AGENTMATIC_ENCRYPTION_KEYS       encrypts imported data, as in agentmatic-worker
  AGENTMATIC_COMPRESS_MIN_BYTES    compresses imported values from this size

Examples:
  agentmatic import --from postgres://reader@db.internal/app --to postgres://owner@db.internal/agents --dry-run
  agentmatic import --from sqlite:./checkpoints.db --to sqlite:./agentmatic.db --thread user-42`;

export function defineImport(importCommand: Command): void {
  importCommand
    .requiredOption("--from <url>", "source LangGraph database: postgres://… or sqlite:FILE")
    .option("--to <url>", "destination store, such as sqlite:FILE or postgres://…")
    .option("--schema <name>", "Postgres schema of the source tables (default: public)")
    .option("--thread <id...>", "import only these threads")
    .option("--dry-run", "report what would be imported without writing anything")
    .addHelpText("after", help)
    .action(importDatabase);
}

async function importDatabase(options: ImportOptions, command: Command): Promise<void> {
  // The variable is not the option's default, because --help would print it with its password.
  const { from, to = environment().AGENTMATIC_STORE, schema, thread, dryRun = false } = options;
  if (!to) throw invalid("--to", "is missing, and AGENTMATIC_STORE is not set");
  const output = outputFor(command);
  const { importThreads, openSource } = await import("../../adapters/langgraph/mod.ts");
  const wrap = await loadSaverWrapper(environment());
  const source = await openSource(from, schema === undefined ? {} : { schema });
  let store: Saver | undefined;
  try {
    store = wrap(await openStore(to, { field: "--to" }));
    if (!dryRun) await store.setup();
    const totals = await importThreads(source, dryRun ? await dryRunTarget(store) : store, {
      ...(thread ? { threads: thread } : {}),
      dryRun,
      onThread({ threadId, outcome, checkpoints, error }) {
        const count = outcome === "imported" ? `, ${formatCount(checkpoints, "checkpoint")}` : "";
        const result = error ? `failed: ${error.message}` : outcome + count;
        output.print({ threadId, outcome, checkpoints, error: error?.message }, () =>
          escapeLine(`${threadId}: ${result}`),
        );
      },
    });
    const { imported, there, taken, empty, failed } = totals.threads;
    const verb = dryRun ? "would be imported" : "imported";
    output.print(
      totals,
      () =>
        `${formatCount(imported, "thread")} ${verb} with ${formatCount(totals.checkpoints, "checkpoint")} and ${formatCount(totals.writes, "write")}; ${there} already imported, ${taken} with a conflicting ID, ${empty} empty, ${failed} failed`,
    );
    if (taken + failed > 0) process.exitCode = 1;
  } finally {
    await source.close();
    await store?.close();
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

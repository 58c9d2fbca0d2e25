/** The flags and help text of `agentmatic-import`. */
import { Command } from "commander";

export interface Flags {
  readonly from: string;
  readonly to: string;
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
  agentmatic-import --from postgres://reader@db.internal/app --to postgres://owner@db.internal/agents --dry-run
  agentmatic-import --from sqlite:./checkpoints.db --to sqlite:./agentmatic.db --thread user-42`;

export function createImportCommand(version: string): Command {
  return new Command("agentmatic-import")
    .description("Import threads and their history from a LangGraph.js database.")
    .version(version, "--version", "print the version")
    .helpOption("-h, --help", "print this help")
    .requiredOption("--from <url>", "source LangGraph database: postgres://… or sqlite:FILE")
    .option("--to <url>", "destination store, such as sqlite:FILE or postgres://…")
    .option("--schema <name>", "Postgres schema of the source tables (default: public)")
    .option("--thread <id...>", "import only these threads")
    .option("--dry-run", "report what would be imported without writing anything")
    .addHelpText("after", help)
    .allowExcessArguments(false)
    .exitOverride()
    .configureOutput({ writeErr: () => {} });
}

/** `agentmatic runs move` and `runs cancel`: for one run, or for all that are stranded on a version that no worker serves. */

import process from "node:process";
import type { Command } from "commander";
import { AgentmaticError, type ErrorValue, errorValue, invalid } from "../../../src/errors.ts";
import { moveRun } from "../../../src/run/api/move-run-to-version.ts";
import type { RunsApi, RunView } from "../../../src/run/api/runs-api.ts";
import { servesVersion } from "../../../src/run/versions/graph-version.ts";
import { formatTable } from "../output.ts";
import { maxPageSize, withRunsClient } from "./server-connection.ts";
import { addStoreFlags, storeFlagOf } from "./store-connection.ts";

interface Options {
  readonly stranded?: boolean;
  readonly graph?: string;
  readonly from?: string;
  readonly to?: string;
  readonly dryRun?: boolean;
}

type Action = (client: RunsApi, runId: string, options: Options) => Promise<RunView>;

interface Result {
  readonly run: RunView;
  readonly error?: ErrorValue;
}

export function addMoveAndCancel(runs: Command): void {
  const cancel = addStoreFlags(runs.command("cancel [run]")).description("cancel a run, or all stranded runs");
  addAction(cancel, (client, runId) => client.cancel(runId));

  const move = runs
    .command("move [run]")
    .description("continue a queued run, or all stranded runs, on another version of the graph")
    .option("--to <version>", "the version to move to (default: the newest that workers serve)");
  addAction(move, (client, runId, { to }) => moveRun(client, runId, to === undefined ? {} : { version: to }));
}

function addAction(command: Command, action: Action): void {
  command
    .option("--stranded", "select all runs whose version no worker serves and that cannot move automatically")
    .option("--graph <name>", "with --stranded: select only runs of this graph")
    .option("--from <version>", "with --stranded: select only runs of this version")
    .option("--dry-run", "with --stranded: list the runs without changing them")
    .action(async (runId: string | undefined, options: Options) => {
      checkSelection(runId, options);
      if (options.stranded && storeFlagOf(command))
        throw invalid("--stranded", "needs a server, which knows the versions that workers serve");
      await withRunsClient(command, async (client, output) => {
        if (runId !== undefined) {
          const run = await action(client, runId, options);
          return output.print(run, () => `${run.runId} ${run.status}`);
        }
        const results = await applyToStranded(client, action, options);
        if (results.some(({ error }) => error)) process.exitCode = 1;
        output.print({ results }, () =>
          results.length === 0
            ? "no stranded runs"
            : formatTable(["RUN", "GRAPH", "VERSION", "RESULT"], results.map(rowOf)),
        );
      });
    });
}

function checkSelection(runId: string | undefined, { stranded, graph, from, dryRun }: Options): void {
  if (runId === undefined && !stranded) throw invalid("run", "is required unless --stranded is given");
  if (runId !== undefined && (stranded ?? graph ?? from ?? dryRun) !== undefined) {
    throw invalid("run", "cannot be combined with --stranded, --graph, --from or --dry-run");
  }
}

/** A run that fails does not stop the others. */
async function applyToStranded(client: RunsApi, action: Action, options: Options): Promise<readonly Result[]> {
  const results: Result[] = [];
  for await (const run of listStranded(client, options)) {
    try {
      results.push({ run: options.dryRun ? run : await action(client, run.runId, options) });
    } catch (thrown) {
      results.push({ run, error: errorValue(AgentmaticError.from(thrown)) });
    }
  }
  return results;
}

async function* listStranded(client: RunsApi, { graph, from }: Options): AsyncGenerator<RunView> {
  const query = { statuses: ["queued"] as const, limit: maxPageSize, ...(graph === undefined ? {} : { graph }) };
  let after: string | undefined;
  do {
    const page = await client.list(after === undefined ? query : { ...query, after });
    yield* page.runs.filter(
      (run) => run.waiting?.reason === "version" && (from === undefined || servesVersion(run.graph.version, from)),
    );
    after = page.next;
  } while (after !== undefined);
}

function rowOf({ run, error }: Result): readonly string[] {
  return [run.runId, run.graph.name, run.graph.version, error ? `${error.code}: ${error.message}` : run.status];
}

/** `agentmatic runs move` and `runs cancel`: for one run, or for all that are stranded on a version that no worker serves. `cancel` also takes filters. */

import process from "node:process";
import type { Command } from "commander";
import { AgentmaticError, type ErrorValue, errorValue, invalid } from "../../../src/errors.ts";
import { moveRun } from "../../../src/run/api/repair/move-run-to-version.ts";
import type { RunsApi, RunView } from "../../../src/run/api/runs-api.ts";
import { servesVersion } from "../../../src/run/versions/graph-version.ts";
import { formatTable } from "../output.ts";
import { addRunFilters, hasRunFilter, parseRepairFilters, type RunFilterFlags } from "./filter-flags.ts";
import { type ConfirmFlags, repairGroup } from "./repair-group.ts";
import { maxPageSize, withRunsClient } from "./server-connection.ts";
import { addStoreFlags, storeFlagOf } from "./store-connection.ts";

interface Options extends RunFilterFlags, ConfirmFlags {
  readonly stranded?: boolean;
  readonly children?: boolean;
  readonly from?: string;
  readonly to?: string;
}

type Action = (client: RunsApi, runId: string, options: Options) => Promise<RunView>;

interface Result {
  readonly run: RunView;
  readonly error?: ErrorValue;
}

export function addMoveAndCancel(runs: Command): void {
  const cancel = addRunFilters(addStoreFlags(runs.command("cancel [run]")), [
    "queued",
    "running",
    "interrupted",
    "failed",
  ])
    .description("cancel a run, all unfinished runs that match the filters, or all stranded runs")
    .option("--children", "also select child runs, unless their parent is selected")
    .option("--yes", "with filters: cancel the runs without asking");
  addAction(cancel, (client, runId) => client.cancel(runId));

  const move = addStoreFlags(runs.command("move [run]"))
    .description("continue a queued run, or all stranded runs, on another version of the graph")
    .option("--to <version>", "the version to move to (default: the newest that workers serve)")
    .option("--graph <name>", "with --stranded: select only runs of this graph");
  addAction(move, (client, runId, { to }) => moveRun(client, runId, to === undefined ? {} : { version: to }));
}

function addAction(command: Command, action: Action): void {
  command
    .option("--stranded", "select all runs whose version no worker serves and that cannot move automatically")
    .option("--from <version>", "with --stranded: select only runs of this version")
    .option("--dry-run", "list the selected runs without changing them")
    .action(async (runId: string | undefined, options: Options) => {
      const isMove = command.name() === "move";
      if (!isMove && runId === undefined && !options.stranded && hasRunFilter(options))
        return await cancelGroup(command, options);
      checkSelection(runId, options);
      if ((isMove || options.stranded) && storeFlagOf(command)) {
        const text =
          "needs the versions that workers serve, which a store does not have. Pass the URL of the app's handler as --server";
        throw invalid(isMove ? "runs move" : "--stranded", text);
      }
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

function cancelGroup(command: Command, options: Options): Promise<void> {
  if (options.from !== undefined) throw invalid("--from", "requires --stranded");
  const where = parseRepairFilters(options);
  return withRunsClient(command, (client, output) => repairGroup(client, output, { action: "cancel", where }, options));
}

function checkSelection(runId: string | undefined, { stranded, graph, from, dryRun, ...others }: Options): void {
  if (runId === undefined && !stranded) throw invalid("run", "is required unless --stranded or a filter selects runs");
  if (runId !== undefined && ((stranded ?? graph ?? from ?? dryRun) !== undefined || hasRunFilter(others)))
    throw invalid("run", "cannot be combined with --stranded, --from, --dry-run or filters");
  if (hasRunFilter(others)) throw invalid("--stranded", "takes only the filters --graph and --from");
  if (graph === "" || from === "") throw invalid(graph === "" ? "--graph" : "--from", "is empty", "empty-filter");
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

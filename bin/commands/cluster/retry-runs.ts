/** `agentmatic runs retry`: for one run, or for all failed runs that match some filters. */

import { type Command, Option } from "commander";
import { type ErrorCode, errorCodes, invalid } from "../../../src/errors.ts";
import { addRunFilters, hasRunFilter, parseRepairFilters, type RunFilterFlags } from "./filter-flags.ts";
import { repairGroup } from "./repair-group.ts";
import { type OneRunFlags, retryOneRun } from "./retry-one-run.ts";
import { withRunsClient } from "./server-connection.ts";
import { addStoreFlags, storeFlagOf } from "./store-connection.ts";

interface RetryFlags extends RunFilterFlags, OneRunFlags {
  readonly errorCode?: readonly ErrorCode[];
  readonly children?: boolean;
  readonly parents?: boolean;
}

export function addRetry(runs: Command): void {
  addRunFilters(addStoreFlags(runs.command("retry [run]")), ["failed", "dead", "cancelled"])
    .description("continue a failed, cancelled or dead run, or all failed runs that match the filters")
    .option(
      "--from <task>",
      "run a workflow's task again and discard the calls after it: a name, or JSON as in the API",
    )
    .option("--id <id>", "with --from: the ID that the task was given")
    .option("--index <n>", "with --from: the number of a repeated task without an ID, from 0", Number)
    .option("--within <task>", "with --from: the task that encloses it")
    .addOption(
      new Option(
        "--siblings <choice>",
        "with --from or filters: what to do with later calls that may not depend on the task",
      ).choices(["keep", "rerun"]),
    )
    .addOption(
      new Option(
        "--restart-step",
        "run the step of a run that halted with replay-mode-changed again, with new keys",
      ).conflicts(["from", "id", "index", "within", "siblings"]),
    )
    .option("--yes", "discard finished work without asking")
    .option("--confirm <value>", "like --yes: discard what the --dry-run that printed this value has shown")
    .addOption(new Option("--error-code <code...>", "filter by the error's code").choices(Object.keys(errorCodes)))
    .option("--children", "also select child runs, unless their parent is retried")
    .option("--parents", "retry the failed parents of the selected child runs instead, which continues those children")
    .option("--repeat-unknown", "also start tasks with one attempt again that may have had their effect")
    .option("--after-cleanup", "also continue runs whose cleanup handler has run, without what that has released")
    .option("--dry-run", "show what would be retried or discarded, and change nothing")
    .action(async (runId: string | undefined, flags: RetryFlags, command: Command) => {
      checkSelection(runId, flags);
      await withRunsClient(command, (client, output) => {
        if (runId !== undefined)
          return retryOneRun(client, output, runId, { ...flags, storeFlag: storeFlagOf(command) });
        const { afterCleanup, siblings, repeatUnknown, parents, errorCode: errorCodes } = flags;
        // A dead run may crash its worker again, so it has to be selected by its status or its error.
        const statuses = flags.error === undefined && { statuses: ["failed" as const] };
        const filters = parseRepairFilters({ ...flags, children: flags.children || parents === true });
        const where = { ...statuses, ...filters, ...(errorCodes && { errorCodes }) };
        return repairGroup(
          client,
          output,
          { action: "retry", afterCleanup, siblings, repeatUnknown, parents, where },
          flags,
        );
      });
    });
}

function checkSelection(runId: string | undefined, flags: RetryFlags): void {
  const hasFilter = hasRunFilter(flags) || flags.errorCode !== undefined;
  if (runId !== undefined) {
    if (hasFilter || flags.children || flags.parents) throw invalid("run", "cannot be combined with filters");
    return;
  }
  if (!hasFilter) throw invalid("run", "is required unless filters such as --graph, --error or --since select runs");
  for (const name of ["from", "id", "index", "within", "confirm"] as const)
    if (flags[name] !== undefined) throw invalid(`--${name}`, "requires a run ID");
  if (flags.restartStep) throw invalid("--restart-step", "requires a run ID");
}

/** `agentmatic runs restart`: for one run, or for all failed runs that match some filters. */

import type { Command } from "commander";
import { AgentmaticError, invalid } from "../../../src/errors.ts";
import { planRepairs } from "../../../src/run/api/repair/repair-planner.ts";
import { toRepairClient } from "../../../src/run/api/repair/repair-runs.ts";
import { addRunFilters, hasRunFilter, parseRepairFilters, type RunFilterFlags } from "./filter-flags.ts";
import { type ConfirmFlags, confirmAndApply, repairGroup } from "./repair-group.ts";
import { withRunsClient } from "./server-connection.ts";
import { addStoreFlags } from "./store-connection.ts";

interface RestartFlags extends RunFilterFlags, ConfirmFlags {
  readonly children?: boolean;
  readonly repeatUnknown?: boolean;
}

export function addRestart(runs: Command): void {
  addRunFilters(addStoreFlags(runs.command("restart [run]")), ["failed", "dead", "cancelled"])
    .description(
      "execute a failed, cancelled or dead run again from its input, or all failed and dead runs that match the filters",
    )
    .option("--children", "also select child runs, unless their parent is selected")
    .option("--repeat-unknown", "also start tasks with one attempt again that may have had their effect")
    .option("--yes", "repeat finished work without asking")
    .option("--dry-run", "show what would run again, and change nothing")
    .action(async (runId: string | undefined, flags: RestartFlags, command: Command) => {
      if ((runId !== undefined) === hasRunFilter(flags))
        throw invalid("run", "give either a run ID, or filters such as --graph or --error");
      // An operator who names one run is told of an unknown outcome before the confirmation.
      const options = { action: "restart", repeatUnknown: flags.repeatUnknown || runId !== undefined } as const;
      await withRunsClient(command, async (client, output) => {
        if (runId === undefined)
          return await repairGroup(client, output, { ...options, where: parseRepairFilters(flags) }, flags);
        const plan = await planRepairs(toRepairClient(client), [await client.get(runId)], options, {});
        const { skipped } = plan.runs[0]!;
        if (skipped) throw new AgentmaticError("FailedPrecondition", skipped.message);
        await confirmAndApply(client, output, plan, flags);
      });
    });
}

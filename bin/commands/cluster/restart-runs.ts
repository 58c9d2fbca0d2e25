/** `agentmatic runs restart`: for one run, or for all failed runs that match some filters. */

import type { Command } from "commander";
import { AgentmaticError, invalid } from "../../../src/errors.ts";
import { addRunFilters, hasRunFilter, parseRunFilters, type RunFilterFlags } from "./filter-flags.ts";
import { type ConfirmFlags, confirmAndApply, repairGroup } from "./repair-group.ts";
import { withRunsClient } from "./server-connection.ts";
import { addStoreFlags } from "./store-connection.ts";

const options = { action: "restart" } as const;

export function addRestart(runs: Command): void {
  addRunFilters(addStoreFlags(runs.command("restart [run]")), ["failed", "dead", "cancelled"])
    .description(
      "execute a failed, cancelled or dead run again from its input, or all failed and dead runs that match the filters",
    )
    .option("--children", "also select child runs, unless their parent is selected")
    .option("--yes", "repeat finished work without asking")
    .option("--dry-run", "show what would run again, and change nothing")
    .action(
      async (
        runId: string | undefined,
        flags: RunFilterFlags & ConfirmFlags & { children?: boolean },
        command: Command,
      ) => {
        if ((runId !== undefined) === hasRunFilter(flags))
          throw invalid("run", "give either a run ID, or filters such as --graph or --error");
        await withRunsClient(command, async (client, output) => {
          const where = { ...parseRunFilters(flags), excludeChildren: !flags.children };
          if (runId === undefined) return await repairGroup(client, output, { ...options, where }, flags);
          const preview = await client.previewRepair(runId, options);
          if (preview.skipped) throw new AgentmaticError("FailedPrecondition", preview.skipped.message);
          await confirmAndApply(
            client,
            output,
            { options, runs: [{ runId, run: await client.get(runId), ...preview }] },
            flags,
          );
        });
      },
    );
}

/** `agentmatic runs release-permit`: lets other runs pass one that is stuck. */

import type { Command } from "commander";
import { withMiddleware } from "../../../src/run/api/middleware.ts";
import { withRunsClient } from "./server-connection.ts";
import { addStoreFlags } from "./store-connection.ts";

export function addReleasePermit(runs: Command): void {
  const command: Command = addStoreFlags(runs.command("release-permit <run>"))
    .description("free the concurrency permit of a paused or halted run, without cancelling it")
    .action((runId: string) =>
      withRunsClient(command, async (client, output) => {
        const run = await withMiddleware(client, {}).releasePermit(runId);
        output.print(run, () => `${run.runId} holds no permit`);
      }),
    );
}

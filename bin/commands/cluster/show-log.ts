/** `agentmatic runs logs`: prints the lines that a run has written with `ctx.log`. */

import { setTimeout as sleep } from "node:timers/promises";
import type { Command } from "commander";
import { escapeLine } from "../../../adapters/host/logging/escape-controls.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import type { GetLogRequest, LogLine, RunLog } from "../../../src/run/api/run-log-api.ts";
import type { RunsApi } from "../../../src/run/api/runs-api.ts";
import { formatCount } from "../format-count.ts";
import { withRunsClient } from "./server-connection.ts";
import { addStoreFlags } from "./store-connection.ts";

/** Reconnection limits for a server that goes away while the log is followed. */
const maxAttempts = 60;
const retryDelayMs = 500;

export function addLogs(runs: Command): void {
  addStoreFlags(runs.command("logs <run>"))
    .description("print the lines that a run has written with ctx.log")
    .option("-f, --follow", "keep printing new lines, through waits, until the run ends")
    .action(async (runId: string, { follow }: Pick<GetLogRequest, "follow">, command: Command) => {
      await withRunsClient(command, async (client, output) => {
        for (let log = await client.getLog({ runId }); ; log = await followLog(client, runId, log.cursor)) {
          if (log.dropped > 0) output.note(`Dropped ${formatCount(log.dropped, "older line")}.`);
          for (const line of log.lines) output.print(line, () => formatLine(line));
          if (follow && !log.hasEnded) continue;
          if (log.cursor === 0) output.note("The run has no log lines.");
          return;
        }
      });
    });
}

async function followLog(client: Required<RunsApi>, runId: string, after: number): Promise<RunLog> {
  for (let attempts = 1; ; attempts++) {
    try {
      return await client.getLog({ runId, after, follow: true });
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "Unavailable") || attempts >= maxAttempts) throw thrown;
      await sleep(retryDelayMs);
    }
  }
}

/** Escapes line feeds too, so that a message cannot pass for another line. */
function formatLine({ atMs, level, task, attempt, message, fields }: LogLine): string {
  const source = attempt > 1 ? `${task}, attempt ${attempt}` : task;
  const text = fields === undefined ? message : `${message} ${JSON.stringify(fields)}`;
  return escapeLine(`${new Date(atMs).toISOString()} ${level.padEnd(5)} [${source}] ${text}`);
}

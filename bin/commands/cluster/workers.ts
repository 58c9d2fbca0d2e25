/** `agentmatic workers` and `agentmatic top`: the fleet as a coordinator sees it, once or live. */
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import type { Command } from "commander";
import { AgentmaticError } from "../../../src/errors.ts";
import type { FleetStatus, RunsPage, WorkerStatus } from "../../../src/run/api/runs-api.ts";
import { formatAge, formatTable } from "../output.ts";
import { withRunsClient } from "./server-connection.ts";

const refreshIntervalMs = 1_000;
const runsShown = 15;
/** Clears the terminal and moves the cursor to the top. */
const clearScreen = "\u001b[2J\u001b[H";

export function defineWorkers(workers: Command): void {
  workers.action(async (_options: object, command: Command) => {
    await withRunsClient(command, async (client, output) => {
      const fleet = await client.workers();
      output.print(fleet, () => formatFleet(fleet));
    });
  });
}

export function defineTop(top: Command): void {
  top.option("--once", "print one snapshot and exit").action(async ({ once }: { once?: boolean }, command: Command) => {
    await withRunsClient(command, async (client, output) => {
      const read = async () => ({
        fleet: await client.workers(),
        live: await client.list({ statuses: ["running", "queued"], limit: runsShown }),
      });
      for (;;) {
        const snapshot = await (once ? read() : tolerateOutage(read));
        if (!once && process.stdout.isTTY && !command.optsWithGlobals().json) process.stdout.write(clearScreen);
        output.print(snapshot, () =>
          "problem" in snapshot ? snapshot.problem : formatTop(snapshot.fleet, snapshot.live),
        );
        if (once) return;
        await sleep(refreshIntervalMs);
      }
    });
  });
}

/** Returns transient errors as values, so that a brief outage does not end the live view. */
async function tolerateOutage<T>(read: () => Promise<T>): Promise<T | { readonly problem: string }> {
  try {
    return await read();
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "Unavailable", "DeadlineExceeded")) throw thrown;
    return { problem: thrown.message };
  }
}

function formatFleet({ workers, problems, queueDepth }: FleetStatus): string {
  const head = ["WORKER", "ADDRESS", "STATE", "RUNS", "SLOTS", "REGION", "GRAPHS"];
  const errors = problems.map(({ address, error }) => `${address}: ${error.message}`);
  const rows = workers.length > 0 ? formatTable(head, workers.map(rowOf)) : "no workers";
  return [rows, ...errors, `${queueDepth} accepted runs wait for a worker`].join("\n");
}

function rowOf({ info, address, healthy, draining, active }: WorkerStatus): readonly string[] {
  const state = !healthy ? "away" : draining ? "draining" : "up";
  const graphs = info.graphs.map(({ name }) => name).join(", ");
  const slots = info.autoSlots ? "auto" : String(info.slots);
  return [info.name || info.workerId, address, state, String(active), slots, info.region || "-", graphs];
}

function formatTop(fleet: FleetStatus, { runs, next }: RunsPage): string {
  const rows = runs.map((run) => [run.runId, run.status, run.graph.name, formatAge(run.createdAtMs, Date.now())]);
  const live = runs.length > 0 ? formatTable(["RUN", "STATUS", "GRAPH", "AGE"], rows) : "no active runs";
  return `${formatFleet(fleet)}\n\n${live}${next === undefined ? "" : "\n…"}`;
}

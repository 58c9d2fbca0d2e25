/** `agentmatic schedules …`: manages scheduled runs. */

import { type Command, Option } from "commander";
import { withMiddleware } from "../../../src/run/api/middleware.ts";
import type { ScheduleView } from "../../../src/run/api/runs-api.ts";
import { requireTime } from "../../settings/parse-time.ts";
import { formatTable } from "../output.ts";
import { type ContextFlags, parseContextFlags } from "./context-flags.ts";
import { parseJson } from "./json-arguments.ts";
import { withRunsClient } from "./server-connection.ts";
import { addStoreFlags } from "./store-connection.ts";

interface PutOptions extends ContextFlags {
  readonly cron?: string;
  readonly at?: string;
  readonly zone?: string;
  readonly overlap?: "allow" | "skip";
  readonly thread?: string;
  readonly input: string;
}

export function defineSchedules(schedules: Command): void {
  addStoreFlags(schedules.command("list"))
    .description("list schedules and their next run times")
    .action(async (_options: object, command: Command) => {
      await withRunsClient(command, async (client, output) => {
        const all = await client.schedules();
        output.print(all, () =>
          all.length > 0 ? formatTable(["SCHEDULE", "WHEN", "NEXT", "GRAPH", "LAST"], all.map(rowOf)) : "no schedules",
        );
      });
    });

  addStoreFlags(schedules.command("put <id> <graph>"))
    .description("create or update a schedule")
    .option("--cron <pattern>", "cron expression, such as '0 7 * * 1-5'")
    .option("--zone <name>", "time zone of --cron or --at, such as Europe/Berlin (default: UTC for --cron)")
    .option("--at <time>", "run once at this time, such as 2027-01-31T07:00:00Z")
    .addOption(
      new Option("--overlap <policy>", "skip a tick while the previous run is unfinished (default: allow)").choices([
        "allow",
        "skip",
      ]),
    )
    .option("--input <json>", "the graph's input: JSON, @FILE, or @- for stdin", "{}")
    .option("--thread <id>", "thread for all runs (default: a new thread for each)")
    .option("--context <json>", "values that nodes read as ctx.context")
    .option("--user <name>", "the person that the runs act for")
    .action(async (scheduleId: string, graph: string, options: PutOptions, command: Command) => {
      const { cron, at, zone, overlap, thread, input } = options;
      const atMs = at === undefined ? undefined : requireTime("--at", at, zone);
      const run = {
        graph,
        input: parseJson("--input", input),
        ...(thread === undefined ? {} : { threadId: thread }),
        ...parseContextFlags(options),
      };
      await withRunsClient(command, async (client, output) => {
        const schedule = await client.putSchedule({
          scheduleId,
          run,
          ...(cron === undefined ? {} : { cron }),
          ...(zone === undefined ? {} : { timeZone: zone }),
          ...(atMs === undefined ? {} : { atMs }),
          ...(overlap === undefined ? {} : { overlap }),
        });
        output.print(schedule, () => `next: ${formatNext(schedule)}`);
      });
    });

  addStoreFlags(schedules.command("run <id>"))
    .description("start one run of a cron schedule now, even if it is paused")
    .action(async (scheduleId: string, _options: object, command: Command) => {
      await withRunsClient(command, async (client, output) => {
        const run = await withMiddleware(client, {}).runSchedule(scheduleId);
        output.print(run, () => run.runId);
      });
    });

  addStoreFlags(schedules.command("pause <id>"))
    .description("start no more runs until the schedule is resumed")
    .action(async (scheduleId: string, _options: object, command: Command) => {
      await withRunsClient(command, (client) => withMiddleware(client, {}).pauseSchedule(scheduleId));
    });

  addStoreFlags(schedules.command("resume <id>"))
    .description("continue a paused schedule with its next tick")
    .action(async (scheduleId: string, _options: object, command: Command) => {
      await withRunsClient(command, (client) => withMiddleware(client, {}).resumeSchedule(scheduleId));
    });

  addStoreFlags(schedules.command("delete <id>"))
    .description("delete a schedule; runs that have started continue")
    .action(async (scheduleId: string, _options: object, command: Command) => {
      await withRunsClient(command, (client) => client.deleteSchedule(scheduleId));
    });
}

function rowOf(schedule: ScheduleView): readonly string[] {
  const { scheduleId, cron, timeZone, run, lastRunId = "-", skippedMs, problem } = schedule;
  const skipped = skippedMs === undefined ? "" : ` (skipped ${new Date(skippedMs).toISOString()})`;
  const when = cron === undefined ? "once" : `${cron}${timeZone === undefined ? "" : ` ${timeZone}`}`;
  return [scheduleId, when, formatNext(schedule), run.graph, problem ?? lastRunId + skipped];
}

function formatNext({ nextMs, isPaused }: ScheduleView): string {
  if (isPaused) return "paused";
  return nextMs === Number.MAX_SAFE_INTEGER ? "never" : new Date(nextMs).toISOString();
}

/** `agentmatic runs …`: submits, inspects and controls runs. */

import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { type Command, Option } from "commander";
import { AgentmaticError } from "../../../src/errors.ts";
import { dataApiOf } from "../../../src/run/api/data-api-of.ts";
import type { RunsApi } from "../../../src/run/api/runs-api.ts";
import type { SignalOptions } from "../../../src/run/request/signal-request.ts";
import { type RunStatus, runStatuses } from "../../../src/run/run-record.ts";
import { durationOption, integerOption } from "../../settings/option-parsers.ts";
import { requireTime } from "../../settings/parse-time.ts";
import { formatTable, type Output } from "../output.ts";
import { type ContextFlags, parseContextFlags } from "./context-flags.ts";
import { formatFrame, formatQuestions, formatRunRow } from "./format-run.ts";
import { parseJson, parseMetadata } from "./json-arguments.ts";
import { addMoveAndCancel } from "./move-and-cancel-runs.ts";
import { addReleasePermit } from "./release-permit.ts";
import { addRetry } from "./retry-runs.ts";
import { addRunSearch } from "./search.ts";
import { maxPageSize, withRunsClient } from "./server-connection.ts";
import { addStats } from "./run-stats.ts";
import { addLogs } from "./show-log.ts";
import { addShow } from "./show-run.ts";
import { addStoreFlags } from "./store-connection.ts";

/** Exit codes for a followed run that did not succeed. */
const exitCodes: Partial<Record<RunStatus, number>> = { failed: 3, cancelled: 3, dead: 3, interrupted: 4 };

/** The events that are printed. With `--wait`, the server buffers them until the command has joined the run. */
const events = ["updates", "custom"] as const;

export function defineRuns(runs: Command): void {
  runs
    .command("submit <graph>")
    .description("start a run")
    .option("--input <json>", "the graph's input: JSON, @FILE, or @- for stdin", "{}")
    .option("--thread <id>", "thread to run on (default: a new thread)")
    .option("--run <id>", "run ID, which makes the submission idempotent")
    .option("--metadata <json>", "labels to find the run by")
    .option("--context <json>", "values that nodes read as ctx.context")
    .option("--user <name>", "the person that the run acts for")
    .option("--webhook <url>", "URL to notify when the run pauses or ends")
    .option("--start-at <time>", "start at this time, such as 2027-01-31T07:00:00Z")
    .addOption(durationOption("--delay <duration>", "start after this time, such as 30m").conflicts("startAt"))
    .option("--wait", "stream events until the run ends or needs an answer")
    .action(async (graph: string, options: SubmitOptions, command: Command) => {
      await withRunsClient(command, async (client, output) => {
        const { input, thread, run, webhook, startAt, delay } = options;
        const view = await client.submit({
          graph,
          input: parseJson("--input", input),
          ...(thread === undefined ? {} : { threadId: thread }),
          ...(run === undefined ? {} : { runId: run }),
          ...(options.metadata === undefined ? {} : { metadata: parseMetadata(options.metadata) }),
          ...parseContextFlags(options),
          ...(webhook === undefined ? {} : { webhook }),
          ...(startAt === undefined ? {} : { startAt: new Date(requireTime("--start-at", startAt)) }),
          ...(delay === undefined ? {} : { delayMs: delay }),
          ...(options.wait && { events }),
        });
        if (options.wait) await watch(client, output, view.runId);
        else output.print(view, () => view.runId);
      });
    });

  addStoreFlags(runs.command("list"))
    .description("list runs in ID order; `runs search` shows the newest first")
    .addOption(new Option("--status <status...>", "filter by status").choices(runStatuses))
    .option("--thread <id>", "filter by thread")
    .option("--graph <name>", "filter by graph")
    .option("--after <run>", "start after this run ID")
    .addOption(integerOption("--limit <n>", "maximum number of runs", maxPageSize).default(50))
    .action(async (options: ListOptions, command: Command) => {
      await withRunsClient(command, async (client, output) => {
        const { status, thread, graph, after, limit } = options;
        const page = await client.list({
          limit,
          ...(status ? { statuses: status } : {}),
          ...(thread === undefined ? {} : { threadId: thread }),
          ...(graph === undefined ? {} : { graph }),
          ...(after === undefined ? {} : { after }),
        });
        output.print(page, () => {
          if (page.runs.length === 0) return "no runs";
          const more = page.next === undefined ? "" : `\nmore: --after ${page.next}`;
          return `${formatTable(["RUN", "STATUS", "GRAPH", "THREAD", "AGE", "WAITING"], page.runs.map(formatRunRow))}${more}`;
        });
      });
    });

  addStats(runs);
  addShow(runs);
  addLogs(runs);

  runs
    .command("watch <run>")
    .description("stream a run's events from the start until it ends or needs an answer")
    .action(async (runId: string, _options: unknown, command: Command) => {
      await withRunsClient(command, (client, output) => watch(client, output, runId));
    });

  addRunSearch(runs);
  addMoveAndCancel(runs);
  addReleasePermit(runs);
  addRetry(runs);

  addStoreFlags(runs.command("signal <thread> <name> [payload]"))
    .description("send a signal to a thread, with an optional JSON payload")
    .option("--idempotency-key <key>", "ignore the signal if one with this name and key was already sent")
    .option("--run <id>", "send it only to this run, and fail if the run has ended")
    .action(
      async (
        threadId: string,
        name: string,
        json: string | undefined,
        options: SignalOptions & { run?: string },
        command: Command,
      ) => {
        await withRunsClient(command, async (client, output) => {
          const payload = json === undefined ? null : parseJson("payload", json);
          const receipt = await dataApiOf(client).signal({
            threadId,
            name,
            payload,
            runId: options.run,
            idempotencyKey: options.idempotencyKey,
          });
          output.print(receipt, () => (receipt.duplicate ? "already received" : "sent"));
        });
      },
    );

  addStoreFlags(runs.command("resume <thread> [answer]"))
    .description("resume a thread, optionally with a JSON value for its pending interrupt")
    .option("--context <json>", "replace the context of the paused or failed run (default: keep it)")
    .option("--user <name>", "the person who answers")
    .addOption(new Option("--wait", "stream events until the run ends or needs an answer").conflicts(["store", "app"]))
    .action(
      async (threadId: string, answer: string | undefined, options: WatchOptions & ContextFlags, command: Command) => {
        await withRunsClient(command, async (client, output) => {
          const given = answer === undefined ? {} : { answer: parseJson("answer", answer) };
          const run = await client.resume({
            threadId,
            ...given,
            ...parseContextFlags(options),
            ...(options.wait && { events }),
          });
          if (options.wait) await watch(client, output, run.runId, run.after);
          else output.print(run, () => run.runId);
        });
      },
    );
}

interface WatchOptions {
  readonly wait?: boolean;
}

interface SubmitOptions extends WatchOptions, ContextFlags {
  readonly input: string;
  readonly thread?: string;
  readonly run?: string;
  readonly metadata?: string;
  readonly webhook?: string;
  readonly startAt?: string;
  readonly delay?: number;
}

interface ListOptions {
  readonly status?: readonly RunStatus[];
  readonly thread?: string;
  readonly graph?: string;
  readonly after?: string;
  readonly limit: number;
}

/** Reconnection limits for an unreachable coordinator. */
const maxAttempts = 60;
const retryDelayMs = 500;

/** Prints a run's events. After a lost connection, resumes from the last printed event. */
async function watch(client: RunsApi, output: Output, runId: string, start?: string): Promise<void> {
  const isTerminal = process.stdout.isTTY === true;
  let after = start;
  for (let attempts = 1; ; attempts++) {
    try {
      const options = { events, ...(after === undefined ? {} : { after }) };
      for await (const frame of client.join(runId, options)) {
        attempts = 1;
        if (frame.type === "event" && frame.id !== "") after = frame.id;
        output.print(frame, () => formatFrame(frame, { isTerminal }));
        if (frame.type !== "end") continue;
        // In a log, the state has pushed the question out of sight.
        if (!isTerminal && frame.output !== null) output.note(formatQuestions(frame));
        process.exitCode = exitCodes[frame.run.status] ?? 0;
      }
      return;
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "Unavailable") || attempts >= maxAttempts) throw thrown;
      await sleep(retryDelayMs);
    }
  }
}

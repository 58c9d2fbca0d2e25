/** `agentmatic runs …`: submits, inspects and controls runs. */

import type { Command } from "commander";
import { invalid } from "../../../src/errors.ts";
import { dataApiOf } from "../../../src/run/api/data-api-of.ts";
import type { RunView } from "../../../src/run/api/runs-api.ts";
import type { SignalOptions } from "../../../src/run/request/signal-request.ts";
import { durationOption } from "../../settings/option-parsers.ts";
import { requireTime } from "../../settings/parse-time.ts";
import { outputFor } from "../output.ts";
import { type ContextFlags, parseContextFlags } from "./context-flags.ts";
import { followedEvents as events, followRun } from "./follow-run.ts";
import { parseJson, parseMetadata } from "./json-arguments.ts";
import { addMoveAndCancel } from "./move-and-cancel-runs.ts";
import { addReleasePermit } from "./release-permit.ts";
import { addRestart } from "./restart-runs.ts";
import { addRetry } from "./retry-runs.ts";
import { addStats } from "./run-stats.ts";
import { addRunLists } from "./search.ts";
import { withRunsClient } from "./server-connection.ts";
import { addLogs } from "./show-log.ts";
import { addShow } from "./show-run.ts";
import { addStoreFlags } from "./store-connection.ts";

export function defineRuns(runs: Command): void {
  addStoreFlags(runs.command("submit <graph>"))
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
    .option("--signal <name>", "signal the unfinished run of the workflow's key, or start a run with this signal")
    .option("--payload <json>", "the payload of --signal: JSON, @FILE, or @- for stdin")
    .option("--wait", "stream events until the run ends or needs an answer")
    .action(async (graph: string, options: SubmitOptions, command: Command) => {
      const view = await withRunsClient(command, (client) => {
        const { input, thread, run, webhook, startAt, delay, signal, payload } = options;
        if (payload !== undefined && signal === undefined) throw invalid("--payload", "needs --signal");
        return client.submit({
          graph,
          input: parseJson("--input", input),
          ...(thread === undefined ? {} : { threadId: thread }),
          ...(run === undefined ? {} : { runId: run }),
          ...(options.metadata === undefined ? {} : { metadata: parseMetadata(options.metadata) }),
          ...parseContextFlags(options),
          ...(webhook === undefined ? {} : { webhook }),
          ...(startAt === undefined ? {} : { startAt: new Date(requireTime("--start-at", startAt)) }),
          ...(delay === undefined ? {} : { delayMs: delay }),
          ...(signal === undefined ? {} : { signal: [signal, parseJson("--payload", payload ?? "null")] }),
          ...(options.wait && { events }),
        });
      });
      await report(command, view, options);
    });

  addRunLists(runs);
  addStats(runs);
  addShow(runs);
  addLogs(runs);

  addStoreFlags(runs.command("watch <run>"))
    .description("stream a run's events from the start until it ends or needs an answer")
    .action(async (runId: string, _options: unknown, command: Command) => {
      await followRun(command, { runId });
    });

  addMoveAndCancel(runs);
  addReleasePermit(runs);
  addRetry(runs);
  addRestart(runs);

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
    .option("--wait", "stream events until the run ends or needs an answer")
    .action(
      async (threadId: string, answer: string | undefined, options: WatchOptions & ContextFlags, command: Command) => {
        const run = await withRunsClient(command, (client) => {
          const given = answer === undefined ? {} : { answer: parseJson("answer", answer) };
          return client.resume({
            threadId,
            ...given,
            ...parseContextFlags(options),
            ...(options.wait && { events }),
          });
        });
        await report(command, run, options);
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
  readonly signal?: string;
  readonly payload?: string;
}

function report(command: Command, run: RunView, { wait }: WatchOptions): Promise<void> | void {
  return wait ? followRun(command, run) : outputFor(command).print(run, () => run.runId);
}

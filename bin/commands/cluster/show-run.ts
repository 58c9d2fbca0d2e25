/** `agentmatic runs show`: what a run is doing now, then its details and its timeline. */

import type { Command } from "commander";
import { AgentmaticError } from "../../../src/errors.ts";
import { type ListTasksRequest, maxTasksPerPage } from "../../../src/run/api/run-tasks-api.ts";
import type { RunsApi, RunView } from "../../../src/run/api/runs-api.ts";
import { integerOption } from "../../settings/option-parsers.ts";
import { formatPresent, formatRun } from "./format-run.ts";
import { formatTimeline } from "./format-timeline.ts";
import { maxPageSize, withRunsClient } from "./server-connection.ts";
import { addStoreFlags, storeFlagOf } from "./store-connection.ts";

interface ShowFlags extends Pick<ListTasksRequest, "after" | "limit" | "latest"> {
  readonly follow?: boolean;
}

export function addShow(runs: Command): void {
  addStoreFlags(runs.command("show <run>"))
    .description("show what a run is waiting for, or its error or output, and its timeline")
    .option("--follow", "show the details of the latest run after waits, answers and retries")
    .option("--latest", "start with the end of the timeline")
    .option("--after <cursor>", "continue an earlier timeline")
    .addOption(integerOption("--limit <n>", "maximum number of tasks and waits", maxTasksPerPage).default(50))
    .action(async (runId: string, { follow, after, limit, latest: fromEnd }: ShowFlags, command: Command) => {
      await withRunsClient(command, async (client, output) => {
        const run = await client.get(runId, { follow });
        const page = await ifReadable(
          client.listTasks({ runId: run.runId, after, limit, latest: fromEnd, waits: true }),
        );
        const { waits = [], ...tasks } = page ?? { tasks: [], running: [] };
        const hasTasks = tasks.tasks.length > 0 || tasks.input !== undefined || tasks.next !== undefined;
        const waitsFor = run.waiting?.message;
        const shown = {
          ...run,
          ...(waitsFor && { waitsFor }),
          ...(hasTasks && tasks),
          ...(waits.length > 0 && { waits }),
        };
        if (output.isJson) return output.print(shown, () => "");
        const latest = follow ? run : await client.get(runId, { follow: true });
        const hasResult = latest.status === "succeeded" || latest.status === "interrupted";
        const result = hasResult
          ? await ifReadable(client.wait(latest.runId, { output: latest.status === "succeeded" }))
          : undefined;
        const handoffs = (await readChain(client, run, latest)).flatMap(({ history }) => history);
        const blocks = [
          formatPresent(latest, result, storeFlagOf(command)),
          formatRun(run, latest),
          ...formatTimeline({ ...tasks, waits }, handoffs, { isContinued: after !== undefined, fromEnd }),
        ];
        output.print(shown, () => blocks.join("\n\n"));
        if (!page)
          output.note(
            "The timeline is not shown: the run's residency rule excludes this region, or the server is too old.",
          );
      });
    });
}

/** Each run of a chain records its own crashes. Of a very long chain, this returns only some. */
async function readChain(client: RunsApi, run: RunView, latest: RunView): Promise<readonly RunView[]> {
  const { threadId, submittedRunId } = latest;
  if (submittedRunId === undefined || threadId === "") return [run];
  const { runs } = await client.list({ threadId, limit: maxPageSize });
  return runs.filter((each) => (each.submittedRunId ?? each.runId) === submittedRunId);
}

/** Returns undefined if the server is too old for the call, or if the caller may see the run's status but not its content. */
async function ifReadable<T>(call: Promise<T>): Promise<T | undefined> {
  try {
    return await call;
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "Unsupported", "ResidencyViolation")) return undefined;
    throw thrown;
  }
}

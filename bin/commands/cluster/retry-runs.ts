/** `agentmatic runs retry`: for one run, or for all failed runs that match some filters. */

import process from "node:process";
import { type Command, Option } from "commander";
import { AgentmaticError, type ErrorValue, errorCodes, errorValue, invalid } from "../../../src/errors.ts";
import { dataApiOf } from "../../../src/run/api/data-api-of.ts";
import type { RunsApi, RunView } from "../../../src/run/api/runs-api.ts";
import { formatCount } from "../format-count.ts";
import { formatTable, type Output } from "../output.ts";
import { type OneRunFlags, previewPlainRetry, retryOneRun } from "./retry-one-run.ts";
import { parseTime } from "./search.ts";
import { withRunsClient } from "./server-connection.ts";
import { addStoreFlags, storeFlagOf } from "./store-connection.ts";

interface Selection {
  readonly status?: readonly ("failed" | "dead")[];
  readonly graph?: string;
  readonly errorCode?: readonly string[];
  readonly since?: string;
  readonly until?: string;
  readonly children?: boolean;
  readonly afterCleanup?: boolean;
  readonly dryRun?: boolean;
}

interface Result {
  readonly run: RunView;
  /** Why the run was not retried. */
  readonly skipped?: string | undefined;
  /** Set if its cleanup handler has run, which a retry does not undo. */
  readonly cleanedUp?: true;
  readonly retried?: true;
  readonly error?: ErrorValue;
}

const finalFailure = "final failure";
const pageSize = 200;
const progressIntervalMs = 1_000;

export function addRetry(runs: Command): void {
  addStoreFlags(runs.command("retry [run]"))
    .description("continue a failed, cancelled or dead run, or all failed runs that match the filters")
    .option(
      "--from <task>",
      "run a workflow's task again and discard the calls after it: a name, or JSON as in the API",
    )
    .option("--id <id>", "with --from: the ID that the task was given")
    .option("--index <n>", "with --from: the number of a repeated task without an ID, from 0", Number)
    .option("--within <task>", "with --from: the task that encloses it")
    .addOption(
      new Option("--siblings <choice>", "with --from: what to do with later calls that may not depend on it").choices([
        "keep",
        "rerun",
      ]),
    )
    .addOption(
      new Option(
        "--restart-step",
        "run the step of a run that halted with replay-mode-changed again, with new keys",
      ).conflicts(["from", "id", "index", "within", "siblings"]),
    )
    .option("--yes", "with --from or --restart-step: discard finished work without asking")
    .option("--confirm <value>", "like --yes: discard what the --dry-run that printed this value has shown")
    .addOption(
      new Option("--status <status...>", "select runs by status (default: failed)").choices(["failed", "dead"]),
    )
    .option("--graph <name>", "select runs of this graph")
    .addOption(
      new Option("--error-code <code...>", "select runs by their error's code").choices(Object.keys(errorCodes)),
    )
    .option("--since <time>", "select runs created at or after this ISO date, or this long ago, such as 2h")
    .option("--until <time>", "select runs created before this ISO date, or this long ago")
    .option("--children", "also select child runs, unless their parent is retried")
    .option("--after-cleanup", "also continue runs whose cleanup handler has run, without what that has released")
    .option("--dry-run", "show what would be retried or discarded, and change nothing")
    .action(async (runId: string | undefined, flags: Selection & OneRunFlags, command: Command) => {
      checkSelection(runId, flags);
      await withRunsClient(command, (client, output) =>
        runId === undefined
          ? retrySelected(client, output, flags)
          : retryOneRun(client, output, runId, { ...flags, storeFlag: storeFlagOf(command) }),
      );
    });
}

function checkSelection(runId: string | undefined, flags: Selection & OneRunFlags): void {
  const { status, graph, errorCode, since, until, children } = flags;
  const filter = status ?? graph ?? errorCode ?? since ?? until;
  if (runId !== undefined) {
    if ((filter ?? children) !== undefined) throw invalid("run", "cannot be combined with filters");
    return;
  }
  if (filter === undefined)
    throw invalid("run", "is required unless --status, --graph, --error-code, --since or --until selects runs");
  for (const name of ["from", "id", "index", "within", "siblings", "confirm"] as const)
    if (flags[name] !== undefined) throw invalid(`--${name}`, "requires a run ID");
  if (flags.restartStep) throw invalid("--restart-step", "requires a run ID");
}

/** A run that cannot be retried does not stop the others. Repeating the command retries only what is left. */
async function retrySelected(client: Required<RunsApi>, output: Output, selection: Selection): Promise<void> {
  const results = markSkipped(await findRuns(client, selection));
  const pending = [...results.entries()].filter(([, { skipped }]) => skipped === undefined);
  let reportedMs = selection.dryRun ? performance.now() : Number.NEGATIVE_INFINITY;
  try {
    for (const [done, [index, { run }]] of pending.entries()) {
      if (performance.now() - reportedMs >= progressIntervalMs) {
        reportedMs = performance.now();
        output.note(`${selection.dryRun ? "checking" : "retrying"} ${done + 1} of ${pending.length}`);
      }
      const checked = await checkOne(client, run, selection);
      results[index] =
        checked.skipped || selection.dryRun ? checked : { ...checked, ...(await retryOne(client, run, selection)) };
    }
  } finally {
    output.print({ results }, () => formatResults(results, selection));
  }
  if (results.some(({ error }) => error)) process.exitCode = 1;
}

/** Returns the matches, oldest first. It reads them all before any retry, which could otherwise fail and match again. */
async function findRuns(client: Required<RunsApi>, selection: Selection): Promise<RunView[]> {
  const { status: statuses = ["failed"], graph, errorCode, since, until, children } = selection;
  const times = { sinceMs: parseTime("--since", since), untilMs: parseTime("--until", until) };
  const request = { statuses, graph, ...times, excludeChildren: !children, limit: pageSize };
  const found: RunView[] = [];
  let after: string | undefined;
  do {
    const page = await dataApiOf(client).searchRuns({ ...request, after });
    found.push(...page.runs.filter(({ error }) => errorCode?.includes(error?.code ?? "") ?? true));
    after = page.next;
  } while (after !== undefined);
  return found.reverse();
}

/** A parent's retry continues the children that it still needs, so they are left to it. */
function markSkipped(runs: readonly RunView[]): Result[] {
  const selectedIds = new Set(runs.map(({ runId }) => runId));
  const findReason = ({ superseded, parentRunId }: RunView) => {
    if (superseded) return superseded;
    return parentRunId !== undefined && selectedIds.has(parentRunId) ? "child of a selected run" : undefined;
  };
  return runs.map((run) => ({ run, skipped: findReason(run) }));
}

async function checkOne(client: Required<RunsApi>, run: RunView, { afterCleanup }: Selection): Promise<Result> {
  const preview = await previewPlainRetry(client, run.runId);
  const result = { run, ...(preview?.cleanedUp && { cleanedUp: true as const }) };
  if (preview?.finalFailure) return { ...result, skipped: finalFailure };
  return preview?.cleanedUp && !afterCleanup ? { ...result, skipped: "cleaned up" } : result;
}

/** Throws only the errors that every other retry would get too. */
async function retryOne(client: Required<RunsApi>, run: RunView, { afterCleanup }: Selection): Promise<Result> {
  try {
    await client.retry(run.runId, { afterCleanup });
    return { run, retried: true };
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "Unavailable", "Unauthenticated", "PermissionDenied")) throw thrown;
    return { run, error: errorValue(AgentmaticError.from(thrown)) };
  }
}

function formatResults(results: readonly Result[], { dryRun }: Selection): string {
  if (results.length === 0) return "no matching runs";
  const describe = ({ skipped, retried, error, cleanedUp }: Result) => {
    if (skipped) return `skipped: ${skipped}`;
    if (error) return `${error.code}: ${error.message}`;
    const outcome = retried ? "retried" : dryRun ? "would be retried" : "not retried";
    return cleanedUp ? `${outcome}, after its cleanup` : outcome;
  };
  const rows = results.map((each) => [each.run.runId, each.run.graph.name, each.run.error?.code ?? "", describe(each)]);
  const skipped = results.filter((result) => result.skipped).length;
  const retried = results.filter((result) => result.retried).length;
  const left = results.length - skipped - retried;
  const summary = dryRun
    ? `${left} would be retried, ${skipped} skipped`
    : `${retried} retried, ${skipped} skipped, ${left} not retried`;
  return [formatTable(["RUN", "GRAPH", "ERROR", "RESULT"], rows), summary, ...describeRisks(results, dryRun)].join(
    "\n",
  );
}

function describeRisks(results: readonly Result[], dryRun: boolean | undefined): string[] {
  const count = (isCounted: (result: Result) => unknown, text: string) => {
    const { length } = results.filter(isCounted);
    return length > 0 ? [`${formatCount(length, "run")} ${text}`] : [];
  };
  return [
    ...count(
      ({ skipped }) => skipped === finalFailure,
      "skipped for a final failure, which needs: runs retry RUN --from TASK",
    ),
    ...count(
      ({ cleanedUp, skipped }) => cleanedUp && skipped && skipped !== finalFailure,
      "skipped after a cleanup; --after-cleanup retries such runs",
    ),
    ...count(
      ({ cleanedUp, skipped, retried }) => cleanedUp && (dryRun ? !skipped : retried),
      `${dryRun ? "would be " : ""}retried after a cleanup, which is not undone`,
    ),
  ];
}

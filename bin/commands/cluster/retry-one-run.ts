/** `agentmatic runs retry RUN`: retries one run, plainly or from a task, and asks before it discards finished work. */
import { START } from "../../../src/engine/graph/execution-plan.ts";
import { AgentmaticError, invalid } from "../../../src/errors.ts";
import { describeRetryPreview } from "../../../src/run/api/repair/describe-retry-preview.ts";
import type { RetryFrom, RetryOptions, RetryPreview } from "../../../src/run/api/retry-api.ts";
import type { RunsApi } from "../../../src/run/api/runs-api.ts";
import { refuseRetry } from "../../../src/run/errors/retry-refusals.ts";
import { joinLines, type Output, quoteArgument } from "../output.ts";
import { ask, askToConfirm, canAsk } from "./ask.ts";
import { parseJson } from "./json-arguments.ts";

export interface OneRunFlags extends Pick<RetryOptions, "siblings" | "confirm" | "afterCleanup"> {
  readonly from?: string;
  readonly id?: string;
  readonly index?: number;
  readonly within?: string;
  readonly restartStep?: boolean;
  readonly repeatUnknown?: boolean;
  readonly yes?: boolean;
  readonly dryRun?: boolean;
}

const replacedWarning =
  "Newer input for its thread or key has replaced this run. A retry may overwrite what that has done.";

/** `storeFlag` ends the commands that are suggested. */
export async function retryOneRun(
  runs: Required<RunsApi>,
  output: Output,
  runId: string,
  flags: OneRunFlags & { readonly storeFlag: string },
): Promise<void> {
  const { siblings, confirm, dryRun, storeFlag } = flags;
  const from = flags.restartStep ? { name: START } : parseFrom(flags);
  const describe = (preview: RetryPreview) => {
    const start = preview.finalFailure?.from;
    const advice = start ? [`agentmatic runs retry ${quoteArgument(runId)} ${formatFrom(start)}${storeFlag}`] : [];
    return joinLines([...describeRetryPreview(preview), ...advice]);
  };
  if (await isReplaced(runs, runId)) {
    output.note(replacedWarning);
    const mustAsk = canAsk(output) && !dryRun && !flags.yes && confirm === undefined;
    if (mustAsk && !(await askToConfirm(output, "Retry it anyway?")))
      throw refuseRetry("replaced", "it was not confirmed. Add --yes");
  }
  if (dryRun) {
    const preview = await runs.previewRetry(runId, { from, siblings });
    const token = from ? `\nconfirm with: --confirm ${preview.confirm}` : "";
    return output.print(preview, () => (describe(preview) || "A plain retry continues where the run stopped.") + token);
  }
  let options: RetryOptions = from ? { from, siblings, confirm } : { afterCleanup: flags.afterCleanup };
  if (!from) {
    const preview = await runs.previewRetry(runId).catch(ignoreFailedPreview);
    output.note(preview && describe(preview));
    const mustAsk = preview?.unknownOutcomes && canAsk(output) && !flags.yes && !flags.repeatUnknown;
    if (mustAsk && !(await askToConfirm(output, "Start it again?")))
      throw refuseRetry("outcome-unknown", "it was not confirmed. Add --repeat-unknown");
  } else if (confirm === undefined) options = await decide(runs, output, runId, options, flags.yes === true);
  const run = await runs.retry(runId, options);
  output.print(run, () => `${run.runId} ${run.status}`);
  // The retry has been stored, so a parent that cannot be read is no reason to fail.
  const parent = run.parentRunId === undefined ? undefined : await runs.get(run.parentRunId).catch(() => undefined);
  if (parent?.status === "failed" || parent?.status === "dead")
    output.note(
      `Its parent stays failed. Retry it with: agentmatic runs retry ${quoteArgument(parent.runId)}${storeFlag}`,
    );
}

/** Whether the repair of a group would leave the run out as replaced. */
async function isReplaced(runs: Required<RunsApi>, runId: string): Promise<boolean> {
  const preview = await runs.previewRepair(runId, { action: "retry" }).catch(ignoreFailedPreview);
  return preview?.skipped?.reason === "replaced";
}

/** A preview fails if the server is too old, if the caller may not see the run's content, or if the retry will be refused anyway. */
function ignoreFailedPreview(thrown: unknown): undefined {
  if (AgentmaticError.is(thrown, "Unavailable", "Unauthenticated")) throw thrown;
  return undefined;
}

function formatFrom(from: RetryFrom): string {
  const { name, id, index, within } = from;
  if (within || name.startsWith("{")) return `--from ${quoteArgument(JSON.stringify(from))}`;
  const item = id !== undefined ? ` --id ${quoteArgument(id)}` : index === undefined ? "" : ` --index ${index}`;
  return `--from ${quoteArgument(name)}${item}`;
}

function parseFrom({ from, id, index, within, siblings, confirm }: OneRunFlags): RetryFrom | undefined {
  if (from !== undefined) {
    const outer = within === undefined ? undefined : parseTask("--within", within);
    const task = parseTask("--from", from);
    return { ...task, id: id ?? task.id, index: index ?? task.index, within: outer ?? task.within };
  }
  if ((id ?? index ?? within ?? siblings ?? confirm) === undefined) return undefined;
  throw invalid("--from", "is required with --id, --index, --within, --siblings or --confirm");
}

function parseTask(flag: string, text: string): RetryFrom {
  return text.startsWith("{") ? (parseJson(flag, text) as unknown as RetryFrom) : { name: text };
}

/** Shows the preview, and returns the options with the choices that it asks for. Without a terminal, flags must make them. */
async function decide(
  runs: Required<RunsApi>,
  output: Output,
  runId: string,
  options: RetryOptions,
  isConfirmed: boolean,
): Promise<RetryOptions> {
  const preview = await runs.previewRetry(runId, options);
  output.note(joinLines(describeRetryPreview(preview)));
  if (preview.siblingCount > 0 && !options.siblings) {
    const siblings = await ask(output, "Keep the results of those calls, or rerun them? [keep/rerun]");
    if (siblings !== "keep" && siblings !== "rerun")
      throw refuseRetry(
        "needs-siblings",
        "some later calls may not depend on it. Add --siblings keep or --siblings rerun",
      );
    return await decide(runs, output, runId, { ...options, siblings }, isConfirmed);
  }
  const isRisky =
    preview.unknownOutcomes !== undefined || preview.discarded.some(({ status }) => status === "finished");
  if (!isConfirmed && (preview.needsConfirm || (canAsk(output) && isRisky))) {
    if (!(await askToConfirm(output, "Discard this and retry?")))
      throw refuseRetry("needs-confirm", `it was not confirmed. Add --yes, or --confirm ${preview.confirm}`);
  }
  return { ...options, confirm: preview.confirm };
}

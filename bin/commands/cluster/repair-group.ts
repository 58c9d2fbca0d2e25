/** Previews, confirms and applies the repair of several runs, for `runs retry`, `runs restart` and `runs cancel`. */

import process from "node:process";
import { escapeLine } from "../../../adapters/host/logging/escape-controls.ts";
import { AgentmaticError, type ErrorValue } from "../../../src/errors.ts";
import type { PlannedRepair, RepairOutcome, RepairPlan } from "../../../src/run/api/repair/repair-planner.ts";
import {
  applyRepairs,
  defaultStatuses,
  previewRepairs,
  type RepairRequest,
} from "../../../src/run/api/repair/repair-runs.ts";
import { countOutcomes, summarizeRepairs } from "../../../src/run/api/repair/summarize-repairs.ts";
import type { RunsApi, RunView } from "../../../src/run/api/runs-api.ts";
import { formatCount } from "../format-count.ts";
import { formatTable, type Output } from "../output.ts";
import { askToConfirm, canAsk } from "./ask.ts";

export interface ConfirmFlags {
  readonly yes?: boolean;
  readonly dryRun?: boolean;
}

/** One run of the JSON output. */
interface Result extends Pick<PlannedRepair, "effects"> {
  readonly run: RunView;
  /** The reason why the run was left out. */
  readonly skipped?: string | undefined;
  readonly result?: RepairOutcome["result"] | undefined;
  /** One of these is set if the result is `applied`. */
  readonly retried?: true;
  readonly restarted?: true;
  readonly cancelled?: true;
  readonly error?: ErrorValue | undefined;
}

const participles = { retry: "retried", restart: "restarted", cancel: "cancelled" } as const;
const unconfirmed = { reason: "needs-yes", message: "A retry would discard finished work. Add --yes to accept that." };
const progressIntervalMs = 1_000;

export async function repairGroup(
  runs: RunsApi,
  output: Output,
  request: RepairRequest,
  flags: ConfirmFlags,
): Promise<void> {
  const progress = { onProgress: reportProgress(output, "checked") };
  let plan = await previewRepairs(runs, request, progress);
  if (leavesParentsFailed(plan) && !request.parents && !flags.yes && !flags.dryRun) {
    const question = "Some of these runs are children of failed runs. Retry those parents, which continues them?";
    if (await askToConfirm(output, question))
      plan = await previewRepairs(runs, { ...request, parents: true }, progress);
  }
  await confirmAndApply(runs, output, plan, flags);
  if (plan.runs.length === 0 && (await matchesChildren(runs, request))) {
    const parents = request.action === "retry" ? ", or --parents to retry their failed parents" : "";
    output.note(`Only child runs match. Add --children to select them${parents}.`);
  }
}

/** `runs stats` counts child runs, which the commands select only on request. Call this if no other run has matched. */
async function matchesChildren(runs: RunsApi, { action, where }: RepairRequest): Promise<boolean> {
  const { errorCodes, excludeChildren, statuses = defaultStatuses(action, where), ...filters } = where;
  const page = excludeChildren ? await runs.searchRuns?.({ ...filters, statuses }) : undefined;
  return page?.runs.some(({ error }) => !errorCodes || errorCodes.some((code) => code === error?.code)) === true;
}

/** Applies the plan once it is confirmed. If the repair of one run is refused, the other runs are still repaired. */
export async function confirmAndApply(
  runs: RunsApi,
  output: Output,
  previewed: RepairPlan,
  { yes, dryRun }: ConfirmFlags,
): Promise<void> {
  const participle = participles[previewed.options.action];
  const plan = yes || dryRun ? previewed : await confirm(output, previewed);
  const outcomes = dryRun ? [] : await applyRepairs(runs, plan, { onProgress: reportProgress(output, "processed") });
  const byRun = new Map(outcomes.map((outcome) => [outcome.runId, outcome]));
  const results = plan.runs.map(({ run, skipped, effects }): Result => {
    const outcome = byRun.get(run.runId);
    return {
      run,
      effects,
      skipped: skipped?.reason,
      result: outcome?.result,
      error: outcome?.error,
      ...(outcome?.result === "applied" && { [participle]: true }),
    };
  });
  const counts = countOutcomes(outcomes);
  const labels = {
    applied: dryRun ? `would be ${participle}` : participle,
    repeated: `already ${participle}`,
    outdated: "changed since the preview",
    refused: "refused",
  };
  output.print({ results }, () => {
    if (results.length === 0) return "no matching runs";
    const rows = results.map(({ run, skipped, result = "applied", error }) => [
      run.runId,
      run.graph.name,
      run.error?.code ?? "",
      skipped ? `skipped: ${skipped}` : error ? `${error.code}: ${error.message}` : labels[result],
    ]);
    const skipped = results.filter((result) => result.skipped).length;
    const total = [
      `${dryRun ? results.length - skipped : counts.applied} ${labels.applied}`,
      `${skipped} skipped`,
      ...(["repeated", "outdated", "refused"] as const).flatMap((name) =>
        counts[name] > 0 ? `${counts[name]} ${labels[name]}` : [],
      ),
    ].join(", ");
    return [formatTable(["RUN", "GRAPH", "ERROR", "RESULT"], rows), "", ...describePlan(plan), total].join("\n");
  });
  if (counts.refused > 0) process.exitCode = 1;
}

/**
 * Returns the plan to apply, after asking for confirmation unless it has only retries that discard no work. Without a terminal, a retry
 * skips the runs that would lose work instead of failing.
 */
async function confirm(output: Output, plan: RepairPlan): Promise<RepairPlan> {
  const { action } = plan.options;
  const selected = plan.runs.filter(({ skipped }) => !skipped);
  if (!selected.some(({ discardsWork }) => discardsWork || action !== "retry"))
    return { ...plan, successors: undefined };
  const question = [
    ...describePlan(plan),
    `${formatCount(selected.length, "run")} will be ${participles[action]}.`,
  ].join("\n");
  if (action === "retry" && !canAsk(output))
    return { ...plan, runs: plan.runs.map((run) => (run.discardsWork ? { ...run, skipped: unconfirmed } : run)) };
  output.note(question);
  if (await askToConfirm(output, "Continue?")) return plan;
  throw new AgentmaticError(
    "FailedPrecondition",
    `No run was ${participles[action]}, because that was not confirmed. Add --yes.`,
  );
}

function leavesParentsFailed({ options, runs }: RepairPlan): boolean {
  return options.action === "retry" && runs.some(({ skipped, leavesParentFailed }) => leavesParentFailed && !skipped);
}

function describePlan(plan: RepairPlan): string[] {
  const { effects, messages, skipped } = summarizeRepairs(plan.runs);
  return [
    ...messages.map(({ text, count }) => `${formatCount(count, "run")} failed with: ${text}`),
    ...effects.map(({ text, count }) => `${formatCount(count, "run")}: ${text}`),
    ...skipped.map(
      ({ reason, message, runIds }) => `${formatCount(runIds.length, "run")} skipped (${reason}): ${message}`,
    ),
    ...(leavesParentsFailed(plan) ? ["To retry the failed parents instead, add --parents."] : []),
  ].map(escapeLine);
}

function reportProgress(output: Output, verb: string): (done: number, total: number) => void {
  let reportedMs = performance.now();
  return (done, total) => {
    if (performance.now() - reportedMs < progressIntervalMs) return;
    reportedMs = performance.now();
    output.note(`${verb} ${done} of ${total}`);
  };
}

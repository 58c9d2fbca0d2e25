/** Previews, confirms and applies the repair of several runs, for `runs retry`, `runs restart` and `runs cancel`. */

import process from "node:process";
import { AgentmaticError, type ErrorValue } from "../../../src/errors.ts";
import {
  applyRepairs,
  type PlannedRepair,
  previewRepairs,
  type RepairPlan,
  type RepairRequest,
} from "../../../src/run/api/repair-runs.ts";
import type { RunsApi, RunView } from "../../../src/run/api/runs-api.ts";
import { summarizeRepairs } from "../../../src/run/api/summarize-repairs.ts";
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
  const plan = await previewRepairs(runs, request, { onProgress: reportProgress(output, "checked") });
  await confirmAndApply(runs, output, plan, flags);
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
  const outcomes = dryRun ? [] : await applyRepairs(runs, plan, { onProgress: reportProgress(output, participle) });
  const byRun = new Map(outcomes.map((outcome) => [outcome.runId, outcome]));
  const results = plan.runs.map(({ run, skipped, effects }): Result => {
    const outcome = byRun.get(run.runId);
    return {
      run,
      effects,
      skipped: skipped?.reason,
      error: outcome?.error,
      ...(outcome && !outcome.error && { [participle]: true }),
    };
  });
  const done = dryRun ? `would be ${participle}` : participle;
  const refused = outcomes.filter(({ error }) => error).length;
  output.print({ results }, () => {
    if (results.length === 0) return "no matching runs";
    const rows = results.map(({ run, skipped, error }) => [
      run.runId,
      run.graph.name,
      run.error?.code ?? "",
      skipped ? `skipped: ${skipped}` : error ? `${error.code}: ${error.message}` : done,
    ]);
    const skipped = results.filter((result) => result.skipped).length;
    const total = `${results.length - skipped - refused} ${done}, ${skipped} skipped${refused > 0 ? `, ${refused} refused` : ""}`;
    return [formatTable(["RUN", "GRAPH", "ERROR", "RESULT"], rows), "", ...describePlan(plan), total].join("\n");
  });
  if (refused > 0) process.exitCode = 1;
}

/**
 * Returns the plan to apply, after asking for confirmation unless it has only retries that discard no work. Without a terminal, a retry
 * skips the runs that would lose work instead of failing.
 */
async function confirm(output: Output, plan: RepairPlan): Promise<RepairPlan> {
  const { action } = plan.options;
  const selected = plan.runs.filter(({ skipped }) => !skipped);
  if (!selected.some(({ discardsWork }) => discardsWork || action !== "retry")) return plan;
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

function describePlan({ runs }: RepairPlan): string[] {
  const { effects, skipped } = summarizeRepairs(runs);
  return [
    ...effects.map(({ text, count }) => `${formatCount(count, "run")}: ${text}`),
    ...skipped.map(
      ({ reason, message, runIds }) => `${formatCount(runIds.length, "run")} skipped (${reason}): ${message}`,
    ),
  ];
}

function reportProgress(output: Output, participle: string): (done: number, total: number) => void {
  let reportedMs = performance.now();
  return (done, total) => {
    if (performance.now() - reportedMs < progressIntervalMs) return;
    reportedMs = performance.now();
    output.note(`${participle} ${done} of ${total}`);
  };
}

/** Previews a retry, restart or cancellation of many runs, and carries out what the preview has shown. */
import { type RepairSummary, summarizeRepairs } from "../../../src/run/api/summarize-repairs.ts";
import { withLocalTimes } from "../format.ts";
import { callForEach, failsEveryCall, type Progress } from "./bulk-actions.ts";
import { client, messageOf } from "./client.ts";
import { isHalted, isUnfinished, type Run, RunStatus, statusName, toMs } from "./messages.ts";

export type RepairAction = "retry" | "restart" | "cancel";

export interface RepairOptions {
  readonly action: RepairAction;
  readonly afterCleanup: boolean;
  /** `keep`, `rerun`, or empty until the user has chosen. */
  readonly siblings: string;
}

export interface RepairPlan extends RepairSummary {
  readonly options: RepairOptions;
  /** The runs to repair, each with the confirmation token that makes its repair idempotent. */
  readonly targets: readonly { readonly runId: string; readonly confirm: string }[];
  readonly discardsWork: boolean;
}

const leftToParent = {
  reason: "child",
  message: "Its parent is among these runs, and passes the action on. Select a detached child separately.",
};

export async function planRepair(
  runs: readonly Run[],
  options: RepairOptions,
  progress: Progress,
): Promise<RepairPlan> {
  const previews = new Map<string, Preview>();
  const read = async ({ runId }: Run) => previews.set(runId, await readPreview(runId, options, progress.signal));
  await callForEach(read, runs, progress);
  const entries = sortForRepair(runs, options.action).map(({ runId, parentRunId }) => {
    const preview = previews.get(runId)!;
    const parent = previews.get(parentRunId);
    // A child is skipped if its parent is repaired too. Retrying both would repeat a failure that the parent has handled.
    return { runId, ...preview, ...(parent && !parent.skipped && !preview.skipped && { skipped: leftToParent }) };
  });
  const targets = entries.filter(({ skipped }) => !skipped);
  return { ...summarizeRepairs(entries), options, targets, discardsWork: targets.some((each) => each.discardsWork) };
}

export function applyRepair({ options, targets }: RepairPlan, progress: Progress): Promise<void> {
  return callForEach(
    async ({ runId, confirm }) => {
      const run = (await client.repair({ runId, confirm, ...options })).run!;
      // The API leaves a run that has ended as it is, which must not look like a cancellation.
      if (options.action === "cancel" && !canCancel(run) && run.status !== RunStatus.CANCELLED)
        throw new Error(`The run was not cancelled, because it had already ended as ${statusName(run.status)}.`);
    },
    targets,
    progress,
  );
}

export function canCancel(run: Run): boolean {
  return isUnfinished(run) || run.status === RunStatus.INTERRUPTED || isHalted(run.error);
}

/**
 * Retries start with the oldest run, so that the runs of one key keep their order. Cancellations start with the newest, because a
 * cancelled holder would let the next run in its line start.
 */
function sortForRepair(runs: readonly Run[], action: RepairAction): Run[] {
  const direction = action === "cancel" ? -1 : 1;
  return [...runs].sort((a, b) => direction * (toMs(a.createdAt) - toMs(b.createdAt)));
}

interface Preview {
  readonly skipped?: { readonly reason: string; readonly message: string };
  readonly effects: readonly string[];
  readonly discardsWork: boolean;
  readonly confirm: string;
}

async function readPreview(runId: string, options: RepairOptions, signal: AbortSignal): Promise<Preview> {
  try {
    const { skipReason, skipMessage, ...preview } = await client.previewRepair({ runId, ...options }, { signal });
    return { ...preview, ...(skipReason && { skipped: { reason: skipReason, message: withLocalTimes(skipMessage) } }) };
  } catch (error) {
    if (signal.aborted || failsEveryCall(error)) throw error;
    const skipped = { reason: "unreadable", message: `The preview failed: ${messageOf(error)}` };
    return { skipped, effects: [], discardsWork: false, confirm: "" };
  }
}

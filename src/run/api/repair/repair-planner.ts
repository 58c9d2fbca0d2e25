/** Decides which of the selected runs are repaired, and in what order. The API, the commands and the console all use it. */
import { type ErrorValue, errorCodes } from "../../../errors.ts";
import type { ConfirmedRepairOptions, RepairOptions, RepairPreview, RepairResult } from "../repair-api.ts";
import type { RunView } from "../run-response-types.ts";
import { isUnfinishedStatus, type Successors } from "./successor-filter.ts";

/** What the planner reads of a run. */
export interface RepairSubject extends Pick<RunView, "runId" | "status" | "createdAtMs" | "parentRunId"> {
  readonly error?: { readonly message: string; readonly cause?: { readonly message: string } | undefined } | undefined;
}

/** Each call concerns one run, so permissions, tenants and residency apply as usual. */
export interface RepairClient<Run extends RepairSubject> {
  get(runId: string): Promise<Run>;
  preview(runId: string, options: RepairOptions): Promise<RepairPreview>;
  repair(runId: string, options: ConfirmedRepairOptions): Promise<RepairResult>;
  /** Converts the error of one call. It rethrows one that every other run would get too, or that leaves the call's outcome unknown. */
  toRefusal(thrown: unknown): ErrorValue;
}

export interface RepairPlanOptions extends RepairOptions {
  /** With `retry`, retries the failed parent of a selected child instead, which continues that child. Default: false. */
  readonly parents?: boolean | undefined;
}

/** The previews of a group of runs, oldest first. It is JSON, so it can be stored or reviewed before it is applied. */
export interface RepairPlan<Run = RunView> {
  readonly options: RepairOptions;
  readonly runs: readonly PlannedRepair<Run>[];
  /** Set for a cancellation by filter, which also cancels the matching descendants of its runs, and of those that ended during the search. */
  readonly successors?: Successors | undefined;
}

export interface PlannedRepair<Run = RunView> extends RepairPreview {
  readonly runId: string;
  /** The run as the search found it. */
  readonly run: Run;
  /** Set if the run's parent has failed too, and this plan does not repair it. */
  readonly leavesParentFailed?: true;
}

export interface RepairOutcome {
  readonly runId: string;
  /** What the call did. After `refused`, `error` says why, and the run is unchanged. */
  readonly result: RepairResult | "refused";
  readonly error?: ErrorValue;
}

export interface RepairProgress {
  readonly signal?: AbortSignal | undefined;
  /** Called after each run. */
  readonly onProgress?: ((done: number, total: number) => void) | undefined;
}

/** Leaves two of a browser's six connections to the page. */
const concurrency = 4;
const leftToParent = {
  reason: "child",
  message: "Its parent is repaired too, and decides what happens to its child. Select a detached child separately.",
};
const failedParentEffect = "Its parent has failed too, and stays failed until it is retried.";
const heldBackError: ErrorValue = {
  code: "Conflict",
  message: "An earlier run of its key was refused, and must be repaired first. Repeat the repair.",
  details: { reason: "earlier-run-refused" },
};

/** Previews the repair of each run, and changes nothing. */
export async function planRepairs<Run extends RepairSubject>(
  client: RepairClient<Run>,
  selected: readonly Run[],
  { parents = false, ...options }: RepairPlanOptions,
  progress: RepairProgress,
): Promise<RepairPlan<Run>> {
  const failedParents =
    options.action === "cancel" ? new Map<string, Run>() : await readFailedParents(client, selected, parents, progress);
  const byId = new Map([...(parents ? failedParents : []), ...selected.map((run) => [run.runId, run] as const)]);
  const oldestFirst = [...byId.values()].sort((a, b) => a.createdAtMs - b.createdAtMs);
  const previewed = await mapLanes([oldestFirst.map((run) => [run])], progress, async (run) => {
    const preview = await client.preview(run.runId, options).catch((thrown: unknown) => {
      const { code, message } = client.toRefusal(thrown);
      return skipRepair(code === "ResidencyViolation" ? "residency" : "unreadable", message);
    });
    return { runId: run.runId, run, ...preview };
  });
  const repairedIds = new Set(previewed.flatMap(({ runId, skipped }) => (skipped ? [] : [runId])));
  const runs = previewed.map((each): PlannedRepair<Run> => {
    const { parentRunId = "" } = each.run;
    // The parent's repair continues, replaces or cancels its children.
    if (repairedIds.has(parentRunId)) return { ...each, ...skipRepair(leftToParent.reason, leftToParent.message) };
    if (each.skipped || !failedParents.has(parentRunId)) return each;
    return { ...each, effects: [...each.effects, failedParentEffect], leavesParentFailed: true };
  });
  return { options, runs };
}

/** Applies a plan to its runs that are not skipped. A refusal holds back only the later runs of the same key. */
export async function applyRepairPlan<Run extends RepairSubject>(
  client: RepairClient<Run>,
  { options, runs, successors }: RepairPlan<Run>,
  progress: RepairProgress,
): Promise<RepairOutcome[]> {
  const selected = runs.filter(({ skipped }) => !skipped);
  const stages = options.action === "cancel" ? orderCancellations(selected) : [groupByKey(selected)];
  const blockedLines = new Set<string>();
  const outcomes = await mapLanes(stages, progress, async ({ runId, confirm, order }): Promise<RepairOutcome> => {
    if (order && blockedLines.has(order.line)) return { runId, result: "refused", error: heldBackError };
    try {
      return { runId, result: await client.repair(runId, { ...options, confirm }) };
    } catch (thrown) {
      const error = client.toRefusal(thrown);
      // If this run may be accepted later, as after a full queue, its successors must not run before it.
      if (order && errorCodes[error.code].retryable) blockedLines.add(order.line);
      return { runId, result: "refused", error };
    }
  });
  if (!successors) return outcomes;
  // This is a pass of its own, so that a run which descends from another of the plan is reported as cancelled by its own call.
  const stopped = runs.filter(
    ({ skipped, run }) => !skipped || (skipped.reason === "ended" && isUnfinishedStatus(run.status)),
  );
  const lanes = [...stopped.map(({ runId }) => runId), ...successors.endedRunIds].map((runId) => [runId]);
  const request = { action: "cancel", confirm: "", successors: successors.filter } as const;
  await mapLanes([lanes], { signal: progress.signal }, (runId) =>
    client.repair(runId, request).catch(client.toRefusal),
  );
  return outcomes;
}

export function skipRepair(reason: string, message: string): RepairPreview {
  return { skipped: { reason, message }, effects: [], discardsWork: false, confirm: "" };
}

/** Returns the failed and dead parents of the runs by ID. With `isRecursive`, it adds those of the parents, and so on. */
async function readFailedParents<Run extends RepairSubject>(
  client: RepairClient<Run>,
  runs: readonly Run[],
  isRecursive: boolean,
  { signal }: RepairProgress,
): Promise<Map<string, Run>> {
  const ids = [...new Set(runs.flatMap(({ parentRunId }) => parentRunId || []))];
  const read = await mapLanes([ids.map((id) => [id])], { signal }, (id) =>
    client.get(id).catch((thrown: unknown) => void client.toRefusal(thrown)),
  );
  const failed = read.flatMap((run) => (run?.status === "failed" || run?.status === "dead" ? [run] : []));
  const above = isRecursive && failed.length > 0 ? await readFailedParents(client, failed, true, { signal }) : [];
  return new Map([...above, ...failed.map((run) => [run.runId, run] as const)]);
}

/** Gives each key one lane, in the order of its line. Any other run has a lane of its own. */
function groupByKey<Planned extends RepairPreview>(runs: readonly Planned[]): Planned[][] {
  const lanes = new Map<unknown, Planned[]>();
  for (const run of runs) {
    const name = run.order?.line ?? run;
    if (!lanes.get(name)?.push(run)) lanes.set(name, [run]);
  }
  return [...lanes.values()].map((lane) => lane.sort((a, b) => a.order!.position - b.order!.position));
}

/** Cancelling a run lets the next one of its key, limit or thread start, so the queued runs are cancelled first, newest to oldest. */
function orderCancellations<Planned extends PlannedRepair<RepairSubject>>(
  oldestFirst: readonly Planned[],
): Planned[][][] {
  const isQueued = ({ run }: Planned) => run.status === "queued";
  const stages = [oldestFirst.filter(isQueued).reverse(), oldestFirst.filter((each) => !isQueued(each))];
  return stages.map((stage) => stage.map((each) => [each]));
}

/**
 * Works on several lanes at once, and on the items of one lane in turn. It finishes each stage before the next. After an error, it
 * awaits the calls in flight and throws.
 */
async function mapLanes<Item, Result>(
  stages: readonly (readonly (readonly Item[])[])[],
  { signal, onProgress }: RepairProgress,
  call: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  const errors: unknown[] = [];
  const total = stages.flat(2).length;
  let [started, done] = [0, 0];
  const work = async (lanes: Iterable<readonly Item[]>) => {
    for (const lane of lanes)
      for (const item of lane) {
        signal?.throwIfAborted();
        if (errors.length > 0) return;
        results[started++] = await call(item);
        done++;
        onProgress?.(done, total);
      }
  };
  for (const stage of stages) {
    const lanes = stage.values();
    await Promise.all(
      Array.from({ length: concurrency }, () => work(lanes).catch((thrown: unknown) => errors.push(thrown))),
    );
  }
  if (errors.length > 0) throw errors[0];
  return results;
}

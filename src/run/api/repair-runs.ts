/** Repairs all runs that match a search. Each run is a separate API call, so permissions, tenants and residency apply as usual. */
import {
  AgentmaticError,
  checkNames,
  type ErrorCode,
  type ErrorValue,
  errorValue,
  type OptionNames,
} from "../../errors.ts";
import { checkObject } from "../request/field-validators.ts";
import { withMiddleware } from "./middleware.ts";
import { checkRepairOptions, type RepairOptions, type RepairPreview } from "./repair-api.ts";
import type { RunsApi, RunView } from "./runs-api.ts";
import type { SearchRunsRequest } from "./thread-search-and-store-api.ts";

export interface RepairRequest extends RepairOptions {
  /**
   * The filters of `searchRuns`, such as `{ graph, errorGroup }`. `statuses` defaults to failed and dead runs, or with `cancel`
   * to unfinished ones. `excludeChildren` defaults to false; a child whose parent matches is left to that parent.
   */
  readonly where: Omit<SearchRunsRequest, "after" | "limit"> & {
    /** Only the runs whose error has one of these codes. */
    readonly errorCodes?: readonly ErrorCode[] | undefined;
  };
}

/** The previews of a group of runs, oldest first. It is JSON, so it can be stored or reviewed before it is applied. */
export interface RepairPlan {
  readonly options: RepairOptions;
  readonly runs: readonly PlannedRepair[];
}

export interface PlannedRepair extends RepairPreview {
  readonly runId: string;
  /** The run as the search found it. */
  readonly run: RunView;
}

export interface RepairOutcome {
  readonly runId: string;
  /** Why the repair was refused. Absent if it was applied, by this call or an earlier one. */
  readonly error?: ErrorValue;
}

export interface RepairProgress {
  readonly signal?: AbortSignal | undefined;
  /** Called after each run. */
  readonly onProgress?: ((done: number, total: number) => void) | undefined;
}

const pageSize = 200;
const concurrency = 4;

/** Filter names are validated here too, because a custom API may ignore an unknown filter, which would select every run. */
const filterNames: OptionNames<RepairRequest["where"]> = {
  graph: true,
  statuses: true,
  errorGroup: true,
  errorCodes: true,
  tenant: true,
  user: true,
  threadId: true,
  metadata: true,
  metadataText: true,
  sinceMs: true,
  untilMs: true,
  endedSinceMs: true,
  endedUntilMs: true,
  waitingFor: true,
  holdsLine: true,
  waitsInLine: true,
  excludeChildren: true,
  readerRegion: true,
};
const filterHints = { workflow: "graph", status: "statuses", error: "errorGroup" };

/**
 * Previews the repair of every matching run, and changes nothing. It reads all matches first, so a run that fails again during
 * the repair is not part of it twice.
 *
 * @throws `InvalidArgument` for an invalid option or filter.
 * @example
 * ```ts
 * const plan = await previewRepairs(app.runs, { action: "retry", where: { graph: "billing" } });
 * await applyRepairs(app.runs, plan);
 * ```
 */
export async function previewRepairs(
  runs: RunsApi,
  { where, ...options }: RepairRequest,
  progress: RepairProgress = {},
): Promise<RepairPlan> {
  checkRepairOptions(options);
  checkObject("where", where);
  checkNames("where.", where, filterNames, filterHints);
  const api = withMiddleware(runs, {});
  const usual =
    options.action === "cancel" ? (["queued", "running", "interrupted"] as const) : (["failed", "dead"] as const);
  const { errorCodes, statuses = where.errorGroup === undefined ? usual : undefined, ...filters } = where;
  const found = new Map<string, RunView>();
  let after: string | undefined;
  do {
    const page = await api.searchRuns({ ...filters, statuses, after, limit: pageSize }, progress.signal);
    for (const run of page.runs)
      if (!errorCodes || errorCodes.some((code) => code === run.error?.code)) found.set(run.runId, run);
    after = page.next;
  } while (after !== undefined);
  // A search by line returns runs in the line's order, so reversing the usual newest-first order is not enough.
  const oldestFirst = [...found.values()].reverse().sort((a, b) => a.createdAtMs - b.createdAtMs);
  const previewed = await mapRuns([oldestFirst], progress, async (run) => {
    const preview = await api.previewRepair(run.runId, options, progress.signal).catch(skipAfterError);
    return { runId: run.runId, run, ...preview };
  });
  return { options, runs: leaveChildrenToParents(previewed) };
}

/**
 * Applies a plan to its runs that are not skipped. A refusal does not stop the other runs. After an error, apply the same plan
 * again: no run is repaired twice.
 *
 * @throws `Unavailable`, `Unauthenticated` or `PermissionDenied`, which every other run would get too.
 */
export async function applyRepairs(
  runs: RunsApi,
  plan: RepairPlan,
  progress: RepairProgress = {},
): Promise<RepairOutcome[]> {
  const api = withMiddleware(runs, {});
  const selected = plan.runs.filter(({ skipped }) => !skipped);
  const stages = plan.options.action === "cancel" ? orderCancellations(selected) : [selected];
  return await mapRuns(stages, progress, ({ runId, confirm }) =>
    api.repair(runId, { ...plan.options, confirm }, progress.signal).then(
      () => ({ runId }),
      (thrown: unknown) => ({ runId, error: errorOfOneRun(thrown) }),
    ),
  );
}

/** Skips a child whose parent is repaired too, because the parent's repair continues, replaces or cancels its children. */
function leaveChildrenToParents(runs: readonly PlannedRepair[]): PlannedRepair[] {
  const repairedIds = new Set(runs.flatMap(({ runId, skipped }) => (skipped ? [] : [runId])));
  const left = skip({
    reason: "child",
    message: "The parent run is selected too, and decides what happens to its child.",
  });
  return runs.map((each) => (repairedIds.has(each.run.parentRunId ?? "") ? { ...each, ...left } : each));
}

/** Cancelling a run lets the next one of its key, limit or thread start, so the queued runs are cancelled first, newest to oldest. */
function orderCancellations(oldestFirst: readonly PlannedRepair[]): PlannedRepair[][] {
  const isQueued = ({ run }: PlannedRepair) => run.status === "queued";
  return [oldestFirst.filter(isQueued).reverse(), oldestFirst.filter((each) => !isQueued(each))];
}

function skipAfterError(thrown: unknown): RepairPreview {
  const { code, message } = errorOfOneRun(thrown);
  return skip({ reason: code === "ResidencyViolation" ? "residency" : "unreadable", message });
}

function skip(skipped: RepairPreview["skipped"]): RepairPreview {
  return { skipped, effects: [], discardsWork: false, confirm: "" };
}

function errorOfOneRun(thrown: unknown): ErrorValue {
  if (AgentmaticError.is(thrown, "Unavailable", "Unauthenticated", "PermissionDenied", "Unsupported")) throw thrown;
  return errorValue(AgentmaticError.from(thrown));
}

/** Starts the calls in order, and finishes each stage before the next. After an error, it awaits the calls in flight and throws. */
async function mapRuns<Run, Result>(
  stages: readonly (readonly Run[])[],
  { signal, onProgress }: RepairProgress,
  call: (run: Run) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  const errors: unknown[] = [];
  const total = stages.flat().length;
  let [started, done] = [0, 0];
  const work = async (queue: Iterable<Run>) => {
    for (const run of queue) {
      signal?.throwIfAborted();
      if (errors.length > 0) return;
      results[started++] = await call(run);
      done++;
      onProgress?.(done, total);
    }
  };
  for (const stage of stages) {
    const queue = stage.values();
    await Promise.all(
      Array.from({ length: concurrency }, () => work(queue).catch((thrown: unknown) => errors.push(thrown))),
    );
  }
  if (errors.length > 0) throw errors[0];
  return results;
}

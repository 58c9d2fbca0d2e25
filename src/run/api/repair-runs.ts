/** Repairs all runs that match a search. Each run gets its own calls, so permissions, tenants and residency apply to it as usual. */
import { AgentmaticError, type ErrorCode, type ErrorValue, errorValue } from "../../errors.ts";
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
  const previewed = await mapRuns([...found.values()].reverse(), progress, async (run) => {
    const { runId, parentRunId = "" } = run;
    // A parent's repair continues, replaces or cancels the children that it still needs.
    const preview = found.has(parentRunId)
      ? skip({ reason: "child", message: "The parent run is selected too, and decides what happens to its child." })
      : await api.previewRepair(runId, options, progress.signal).catch(skipAfterError);
    return { runId, run, ...preview };
  });
  return { options, runs: previewed };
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
  return await mapRuns(selected, progress, ({ runId, confirm }) =>
    api.repair(runId, { ...plan.options, confirm }, progress.signal).then(
      () => ({ runId }),
      (thrown: unknown) => ({ runId, error: errorOfOneRun(thrown) }),
    ),
  );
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

/** Starts the calls in order. After an error, it starts no more, and waits for those that are open. */
async function mapRuns<Run, Result>(
  runs: readonly Run[],
  { signal, onProgress }: RepairProgress,
  call: (run: Run) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  const errors: unknown[] = [];
  const queue = runs.entries();
  let done = 0;
  const work = async () => {
    for (const [index, run] of queue) {
      signal?.throwIfAborted();
      if (errors.length > 0) return;
      results[index] = await call(run);
      done++;
      onProgress?.(done, runs.length);
    }
  };
  await Promise.all(Array.from({ length: concurrency }, () => work().catch((thrown: unknown) => errors.push(thrown))));
  if (errors.length > 0) throw errors[0];
  return results;
}

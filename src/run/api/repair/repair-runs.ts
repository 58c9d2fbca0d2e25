/** Repairs all runs that match a search. Each run is a separate API call, so permissions, tenants and residency apply as usual. */
import { AgentmaticError, checkNames, type ErrorCode, errorValue, invalid, type OptionNames } from "../../../errors.ts";
import { systemPorts } from "../../../ports.ts";
import { checkBoolean, checkObject, isObject } from "../../request/field-validators.ts";
import { withMiddleware } from "../middleware.ts";
import { checkRepairOptions } from "../repair-api.ts";
import type { RunsApi, RunView } from "../runs-api.ts";
import type { SearchRunsRequest } from "../thread-search-and-store-api.ts";
import { type FoundRuns, findSuccessors } from "./find-successors.ts";
import {
  applyRepairPlan,
  planRepairs,
  type RepairClient,
  type RepairOutcome,
  type RepairPlan,
  type RepairPlanOptions,
  type RepairProgress,
} from "./repair-planner.ts";

export interface RepairRequest extends RepairPlanOptions {
  /**
   * The filters of `searchRuns`, such as `{ graph, errorGroup }`. `statuses` defaults to failed and dead runs, or with `cancel`
   * to unfinished ones. `excludeChildren` defaults to false; a child whose parent matches is left to that parent. A filter that
   * is present must have a value: `undefined`, `{}` and `[]` are refused.
   */
  readonly where: Omit<SearchRunsRequest, "after" | "limit"> & {
    /** Only the runs whose error has one of these codes. */
    readonly errorCodes?: readonly ErrorCode[] | undefined;
  };
}

const pageSize = 200;
const fatalCodes: readonly ErrorCode[] = [
  "Unavailable",
  "DeadlineExceeded",
  "Unauthenticated",
  "PermissionDenied",
  "Unsupported",
];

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
  checkPlanOptions(options);
  checkFilters(where);
  const api = withMiddleware(runs, {});
  const { errorCodes, statuses = defaultStatuses(options.action, where), ...filters } = where;
  const searchedAtMs = systemPorts.clock.wallMs();
  const found = (await searchAll(api, { ...filters, statuses }, progress)).runs.filter(
    (run) => !errorCodes || errorCodes.some((code) => code === run.error?.code),
  );
  // A large store without an index refuses a search for ended runs.
  const findEnded = (changes: SearchRunsRequest) =>
    searchAll(api, { ...filters, ...changes }, progress).catch((thrown: unknown) =>
      AgentmaticError.is(thrown, "FailedPrecondition") ? { runs: [] } : Promise.reject(thrown),
    );
  const hasSuccessors = options.action === "cancel" && !errorCodes;
  const successors = hasSuccessors && (await findSuccessors({ ...filters, statuses }, searchedAtMs, findEnded));
  const plan = await planRepairs(toRepairClient(runs, progress), found.reverse(), options, progress);
  return successors ? { ...plan, successors } : plan;
}

/** Returns the statuses that a repair selects if its filters name none. */
export function defaultStatuses(
  action: RepairRequest["action"],
  { errorGroup }: RepairRequest["where"],
): RepairRequest["where"]["statuses"] {
  if (errorGroup !== undefined) return undefined;
  return action === "cancel" ? ["queued", "running", "interrupted"] : ["failed", "dead"];
}

async function searchAll(
  api: Required<RunsApi>,
  search: SearchRunsRequest,
  { signal }: RepairProgress,
): Promise<FoundRuns<RunView>> {
  const found = new Map<string, RunView>();
  let searchedAtMs: number | undefined;
  let after: string | undefined;
  do {
    const page = await api.searchRuns({ ...search, after, limit: pageSize }, signal);
    for (const run of page.runs) found.set(run.runId, run);
    searchedAtMs ??= page.searchedAtMs;
    after = page.next;
  } while (after !== undefined);
  return { runs: [...found.values()], searchedAtMs };
}

/**
 * Applies a plan to its runs that are not skipped, and says for each what that did. The runs of one key are repaired in their order.
 * A refusal does not stop the runs of other keys. After an error, apply the same plan again: no run is repaired twice.
 *
 * @throws `Unavailable`, `Unauthenticated` or `PermissionDenied`, which every other run would get too.
 */
export async function applyRepairs(
  runs: RunsApi,
  plan: RepairPlan,
  progress: RepairProgress = {},
): Promise<RepairOutcome[]> {
  return await applyRepairPlan(toRepairClient(runs, progress), plan, progress);
}

export function toRepairClient(runs: RunsApi, { signal }: RepairProgress = {}): RepairClient<RunView> {
  const api = withMiddleware(runs, {});
  return {
    get: (runId) => api.get(runId, signal),
    preview: (runId, options) => api.previewRepair(runId, options, signal),
    // A custom API need not tell the results apart.
    repair: async (runId, options) => (await api.repair(runId, options, signal)).repairResult ?? "applied",
    toRefusal(thrown) {
      if (signal?.aborted || AgentmaticError.is(thrown, ...fatalCodes)) throw thrown;
      return errorValue(AgentmaticError.from(thrown));
    },
  };
}

function checkPlanOptions({ parents = false, ...options }: RepairPlanOptions): void {
  checkRepairOptions(options);
  checkBoolean("parents", parents);
  if (parents && options.action !== "retry") throw invalid("parents", 'requires the action "retry"');
}

/** A search ignores a filter without a value, so a variable that is undefined by mistake would widen the repair. */
function checkFilters(where: RepairRequest["where"]): void {
  checkObject("where", where);
  const { excludeChildren: _children, readerRegion: _region, ...filters } = where;
  for (const [name, value] of Object.entries(filters)) {
    const isEmpty = (value ?? "") === "" || (typeof value === "object" && Object.keys(value).length === 0);
    const [unset] = (isObject(value) && Object.entries(value).find(([, item]) => item === undefined)) || [];
    if (!isEmpty && unset === undefined) continue;
    const field = `where.${name}${unset === undefined ? "" : `.${unset}`}`;
    throw invalid(field, "has no value, so it would match every run. Give it one, or leave it out", "empty-filter");
  }
  checkNames("where.", where, filterNames, filterHints);
}

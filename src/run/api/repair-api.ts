/** The options and the preview of a repair. A repair does not require choosing a task, so it can be applied to many runs at once. */
import { checkNames, invalid } from "../../errors.ts";
import { checkBoolean, checkObject, checkOneOf } from "../request/field-validators.ts";
import { checkSuccessorFilter, type SuccessorFilter } from "./repair/successor-filter.ts";

export interface RepairOptions {
  /**
   * - `retry` continues a failed, cancelled or dead run. If a workflow has caught its failure and made other calls before it threw,
   *   the failed task runs again, and those calls are discarded.
   * - `restart` executes such a run again from its original input, with new idempotency keys. The run keeps its ID.
   * - `cancel` stops a run that is unfinished or halted.
   */
  readonly action: "retry" | "restart" | "cancel";
  /** With `retry`, also continues a run whose cleanup handler has run, without what that has released. Default: false. */
  readonly afterCleanup?: boolean | undefined;
  /**
   * With `retry`, what happens to finished calls that followed the failed task and may be independent of it. By default, those with
   * another `id` or a parallel start are kept, and a run with any other such call is skipped.
   */
  readonly siblings?: "keep" | "rerun" | undefined;
  /** Also repairs a run in which a task with `maxAttempts: 1` may have had its effect, and starts that task again. Default: false. */
  readonly repeatUnknown?: boolean | undefined;
}

export interface ConfirmedRepairOptions extends RepairOptions {
  /** The `confirm` of a preview with the same options. */
  readonly confirm: string;
  /**
   * With `cancel`, for a run that has ended or been cancelled: cancels its descendants that match this filter, including those that are
   * submitted later. `confirm` may then be empty. `applyRepairs` makes this call after a cancellation by filter.
   */
  readonly successors?: SuccessorFilter | undefined;
}

/** What a repair would do to one run. */
export interface RepairPreview {
  /** Set if the run cannot be repaired in this way. `reason` is a code such as `cleaned-up`, and the wording of `message` may change. */
  readonly skipped?: { readonly reason: string; readonly message: string } | undefined;
  /** Sentences that say what runs again. They have no IDs or counts, so runs that failed alike get equal ones. */
  readonly effects: readonly string[];
  /** Whether finished work is discarded, so that its effects can happen again. */
  readonly discardsWork: boolean;
  /** A token that identifies this failure of the run, to pass to `repair`. Empty if the run is skipped. */
  readonly confirm: string;
  /** For a retry or restart of a run with a `key`. Repair the runs of one `line` one at a time, by ascending `position`. */
  readonly order?: { readonly line: string; readonly position: number } | undefined;
}

/**
 * What a call of `repair` did.
 *
 * - `applied`: this call has retried, restarted or cancelled the run.
 * - `repeated`: nothing, because an earlier call has applied the same repair. That may have been someone else's.
 * - `outdated`: nothing, because the run has ended, been continued in another way, or been replaced since the preview.
 */
export type RepairResult = "applied" | "repeated" | "outdated";

/** Throws `InvalidArgument`, also for an unknown option. */
export function checkRepairOptions(options: RepairOptions & Partial<ConfirmedRepairOptions>): void {
  checkObject("options", options);
  checkNames("", options, {
    action: true,
    afterCleanup: true,
    siblings: true,
    repeatUnknown: true,
    confirm: true,
    successors: true,
  });
  const { action, afterCleanup = false, siblings, repeatUnknown = false, confirm } = options;
  checkOneOf("action", action ?? "", ["retry", "restart", "cancel"]);
  checkBoolean("afterCleanup", afterCleanup);
  checkBoolean("repeatUnknown", repeatUnknown);
  checkOneOf("siblings", siblings, ["keep", "rerun"]);
  if (options.successors !== undefined) {
    if (action !== "cancel") throw invalid("successors", 'requires the action "cancel"');
    checkSuccessorFilter(options.successors);
  }
  if (confirm !== undefined && typeof confirm !== "string")
    throw invalid("confirm", "must be the confirm value of a preview");
}

import { checkNames, invalid } from "../../../errors.ts";
import { checkCount, checkObject, checkOneOf } from "../../request/field-validators.ts";
import type { RetryFrom, RetryOptions } from "../retry-api.ts";

/** The most enclosing tasks that `from` may name. */
const maxDepth = 32;

/** Throws `InvalidArgument`, also for an unknown option: a misspelled `from` would otherwise retry plainly. */
export function checkRetryOptions(options: RetryOptions): void {
  checkObject("options", options);
  checkNames("", options, { from: true, siblings: true, confirm: true, afterCleanup: true });
  const { from, siblings, confirm, afterCleanup } = options;
  if (afterCleanup !== undefined && (typeof afterCleanup !== "boolean" || from))
    throw invalid("afterCleanup", "must be a boolean, and is only for a plain retry; with from, pass confirm");
  checkOneOf("siblings", siblings, ["keep", "rerun"]);
  if (confirm !== undefined && typeof confirm !== "string")
    throw invalid("confirm", "must be the confirm value of a preview");
  if (from !== undefined) checkFrom("from", from, 0);
  else if (siblings ?? confirm) throw invalid("from", "is required with siblings or confirm");
}

function checkFrom(field: string, from: RetryFrom, depth: number): void {
  if (typeof from?.name !== "string" || from.name === "")
    throw invalid(field, 'must name a task, as in { name: "extract" }');
  checkNames(`${field}.`, from, { name: true, id: true, index: true, within: true });
  if (from.id !== undefined && typeof from.id !== "string") throw invalid(`${field}.id`, "must be a string");
  if (from.index !== undefined) checkCount(`${field}.index`, from.index, 0, 2 ** 32 - 1);
  if (from.within === undefined) return;
  if (depth === maxDepth) throw invalid("from.within", `must not be nested more than ${maxDepth} times`);
  checkFrom(`${field}.within`, from.within, depth + 1);
}

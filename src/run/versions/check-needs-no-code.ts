import { AgentmaticError } from "../../errors.ts";
import type { CatalogEntry } from "./graph-version-catalog.ts";

/** Throws `InvalidArgument` if a process without the workflow's code would bypass a rule that admission applies to this request. */
export function checkNeedsNoCode(entry: CatalogEntry | undefined, { priority }: { readonly priority?: unknown }): void {
  const lacksPriority = entry?.hasPriority && priority === undefined;
  if (!entry?.hasThrottleBound && !lacksPriority) return;
  const [rule, fix] = entry.hasThrottleBound
    ? ["a throttle with maxWaiting", "Submit"]
    : ["a priority function", "Pass a priority, submit"];
  const text = `Workflow "${entry.name}" has ${rule}, which only a process with its code can apply. ${fix} through an app that lists the workflow, or give the server its module.`;
  throw new AgentmaticError("InvalidArgument", text, { details: { field: "graph", reason: "needs-code" } });
}

import { invalid } from "../../../errors.ts";
import type { Plan } from "../execution-plan.ts";

/** Returns the plan's field for a graph's `memoryScope` option. Throws `InvalidArgument`. */
export function parseMemoryScope(memoryScope: unknown): Pick<Plan, "memoryScope"> {
  if (memoryScope === undefined) return {};
  if (memoryScope === "tenant" || memoryScope === "user") return { memoryScope };
  throw invalid("memoryScope", "must be one of tenant, user");
}

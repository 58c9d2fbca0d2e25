import { invalid } from "../../../errors.ts";
import type { PatchState, Plan } from "../execution-plan.ts";
import type { CompileOptions } from "./graph-draft.ts";

/** Throws `InvalidArgument` unless the two options list distinct IDs. */
export function parsePatches(options: Pick<CompileOptions, "patches" | "retiredPatches">): Pick<Plan, "patches"> {
  const patches = new Map<string, PatchState>();
  for (const field of ["patches", "retiredPatches"] as const) {
    const ids: unknown = options[field] ?? [];
    if (!Array.isArray(ids) || ids.some((id) => typeof id !== "string" || id === ""))
      throw invalid(field, 'must be a list of non-empty strings, such as ["new-provider"]');
    for (const id of ids) {
      if (patches.has(id)) throw invalid(field, `"${id}" is listed twice; keep it in either patches or retiredPatches`);
      patches.set(id, field === "patches" ? "active" : "retired");
    }
  }
  return patches.size > 0 ? { patches } : {};
}

/** Scopes the runs API to a caller: it sees only its tenant's runs, and its new runs get its residency rule. */
import { AgentmaticError, invalid } from "../errors.ts";
import type { Ids } from "../ports.ts";
import type { RuledRuns, RunsApi } from "../run/api/runs-api.ts";
import type { Grant } from "./grant.ts";
import { scopeRunsToTenant } from "./tenant-isolation.ts";

/** Throws `InvalidArgument` unless `names` is a non-empty list of zone or region names. */
export function checkResidency(field: string, names: unknown): asserts names is readonly string[] {
  const usable = Array.isArray(names) && names.length > 0;
  if (usable && names.every((name) => typeof name === "string" && /^[\w.-]{1,64}$/.test(name))) return;
  throw invalid(field, "must be names of zones or regions");
}

/** Throws `Unsupported` if the caller has a residency rule that `runs` cannot enforce. */
export function scopeRunsToCaller(
  runs: RunsApi | RuledRuns,
  { tenant, residency }: { readonly [Name in "tenant" | "residency"]?: Grant[Name] | undefined },
  ids: Ids,
): RunsApi {
  const restricted = residency === undefined ? runs : applyResidencyRule(runs, residency);
  return tenant === undefined ? restricted : scopeRunsToTenant(restricted, tenant, ids);
}

function applyResidencyRule(runs: RunsApi | RuledRuns, residency: readonly string[]): RunsApi {
  checkResidency("residency", residency);
  if ("under" in runs) return runs.under({ regions: residency });
  throw new AgentmaticError(
    "Unsupported",
    "residency: cannot enforce a rule on runs that a remote service manages. Configure the rule on that service.",
  );
}

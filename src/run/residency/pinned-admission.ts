/** A pinned worker would refuse requests that other runs may make, so it serves only runs whose rule is within its own. */
import { AgentmaticError } from "../../errors.ts";
import type { ResidencyRule } from "../run-record.ts";
import { formatRegions, isWithinRule } from "./rule.ts";

type Rules = readonly (ResidencyRule | undefined)[];

/** @param rules Each applies to the run, so one that is narrow enough suffices. */
export function fitsPinnedRegions(regions: readonly string[] | undefined, rules: Rules): boolean {
  return !regions || rules.some((rule) => isWithinRule(rule, { regions }));
}

export function describePinnedRegions(regions: readonly string[]): string {
  return `only residency rules within ${formatRegions(regions)}: give the run such a rule, or set AGENTMATIC_RESIDENCY`;
}

/** Throws `ResidencyViolation`. A direct call does not know that the worker is pinned. */
export function checkPinnedRegions(regions: readonly string[] | undefined, rules: Rules): void {
  if (fitsPinnedRegions(regions, rules)) return;
  const text = `This worker is pinned, and serves ${describePinnedRegions(regions!)}`;
  throw new AgentmaticError("ResidencyViolation", text, { details: { filter: "residency", gate: "worker" } });
}

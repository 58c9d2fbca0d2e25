/** Determines a run's residency rule from the graph, the call and the enclosing run. */
import { AgentmaticError } from "../errors.ts";
import type { Plan } from "../graph/execution-plan.ts";
import { currentContextOrNone } from "../graph/nodes/node-context.ts";
import { allowsRegion, expandRule, intersectRules, narrowRule } from "../residency/rule.ts";
import { Zones, type ZoneTable } from "../residency/zones.ts";
import type { ResidencyRule } from "../run/run-record.ts";
import type { BoundRequest } from "../run/runner-interface.ts";
import type { RunContext } from "../run/worker-protocol-types.ts";
import type { InvokeConfig } from "./invoke-config.ts";

/**
 * Combines the residency rules of the graph, the caller and the enclosing run, if any. Throws `ResidencyViolation` if
 * the caller's rule is wider than the graph's.
 */
function resolveResidency(
  { residency: requested }: InvokeConfig,
  { residency: compiled, name }: Plan,
  zones: ZoneTable | undefined,
): ResidencyRule | undefined {
  const inherited = currentContextOrNone()?.residency;
  if (requested === undefined && !compiled) return inherited;
  const known = new Zones(zones);
  const [graphRule, callerRule] = [compiled, requested].map((rule) =>
    rule === undefined ? undefined : expandRule(rule, known),
  );
  return intersectRules(inherited, narrowRule(graphRule, callerRule, `graph "${name}"`));
}

/** Returns the residency rule for an in-process run. Throws `ResidencyViolation` if the rule excludes this process. */
export function resolveLocalResidency(
  config: InvokeConfig,
  plan: Plan,
  zones: ZoneTable | undefined,
  region: string,
): ResidencyRule | undefined {
  const rule = resolveResidency(config, plan, zones);
  if (!rule || allowsRegion(rule, region)) return rule;
  const where = region === "" ? "in no known region" : `in ${region}`;
  throw new AgentmaticError(
    "ResidencyViolation",
    `residency.regions: this process is ${where}, which the run's residency rule does not allow; run it in an allowed region and set compile({ region })`,
  );
}

/**
 * Builds the context of a checkpointed run. An inherited rule goes in `within`, so that it is not mistaken for a
 * request to widen the thread's rule.
 */
export function buildRunContext(
  config: InvokeConfig,
  plan: Plan,
  zones: ZoneTable | undefined,
): Pick<BoundRequest, "context" | "within"> {
  const { caller, user, tenant, correlationId, trace } = config;
  const rule = resolveResidency(config, plan, zones);
  const context: Partial<RunContext> = {
    ...(caller === undefined ? {} : { caller }),
    ...(user === undefined ? {} : { user }),
    ...(tenant === undefined ? {} : { tenant }),
    ...(correlationId === undefined ? {} : { correlationId }),
    ...(rule === undefined || config.residency === undefined ? {} : { residency: rule }),
    ...(trace === undefined ? {} : { trace }),
  };
  return rule === undefined || config.residency !== undefined ? { context } : { context, within: [rule] };
}

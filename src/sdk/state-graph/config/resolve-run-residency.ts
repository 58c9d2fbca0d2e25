/** Determines a run's residency rule from the graph, the call and the enclosing run. */

import type { Plan } from "../../../engine/graph/execution-plan.ts";
import { currentContextOrNone } from "../../../engine/graph/nodes/node-context.ts";
import { jsonSchemaOf } from "../../../engine/graph/standard-schema.ts";
import { AgentmaticError, invalid } from "../../../errors.ts";
import { describeLocation } from "../../../run/errors/error-location.ts";
import { ambientRun, hasAmbientRuns } from "../../../run/residency/ambient-run.ts";
import { explainHiddenLocation } from "../../../run/residency/platform-location.ts";
import { allowsRegion, expandRule, intersectAllRules, narrowRule } from "../../../run/residency/rule.ts";
import { Zones, type ZoneTable } from "../../../run/residency/zones.ts";
import type { ResidencyRule } from "../../../run/run-record.ts";
import type { BoundRequest } from "../../../run/runner-interface.ts";
import type { RunContext } from "../../../run/worker-protocol-types.ts";
import { readProperty } from "../../../util/read-property.ts";
import { callerSubject, type InvokeConfig, type WithSubject } from "./invoke-config.ts";

/** What a graph knows about the process that calls it. */
export interface ProcessResidency {
  /** "" if unknown. */
  readonly region: string;
  readonly zones: ZoneTable | undefined;
  readonly defaultRule: ResidencyRule | undefined;
}

/**
 * Combines the residency rules of the graph, the caller, the process and the enclosing run, if any. Throws
 * `ResidencyViolation` if the caller's rule is wider than the graph's or the process's.
 */
export function resolveResidency(
  config: InvokeConfig,
  plan: Plan,
  { zones, defaultRule }: Omit<ProcessResidency, "region">,
): ResidencyRule | undefined {
  // A runtime without `node:async_hooks` has no ambient run, but may have an installed async context.
  const inherited = (hasAmbientRuns() ? ambientRun() : currentContextOrNone())?.residency;
  if (config.residency === undefined && !plan.residency && !defaultRule) {
    if (!inherited) checkRuleInContext(config, plan, zones);
    return inherited;
  }
  const known = new Zones(zones);
  const limits = [plan.residency, defaultRule].flatMap((rule) => (rule ? [expandRule(rule, known)] : []));
  const requested = config.residency === undefined ? undefined : expandRule(config.residency, known);
  const own = narrowRule(intersectAllRules(limits), requested, describeLocation(plan))!;
  return inherited ? intersectAllRules([inherited, own]) : own;
}

/**
 * `context: { residency }` sets a rule in the runs API, but here `context` holds the application's own values. Call this for a run
 * without a rule. Throws `InvalidArgument` if such a value names a zone or region, and the context schema does not declare it.
 */
function checkRuleInContext(config: InvokeConfig, plan: Plan, zones: ZoneTable | undefined): void {
  for (const field of ["context", "configurable"] as const) {
    const value = config[field]?.residency;
    if (!value) continue;
    const known = new Zones(zones);
    const names = [readProperty(value, "regions") ?? value]
      .flat()
      .flatMap((name) => (typeof name === "string" ? name.split(",") : []));
    if (!names.some((name) => known.zoneOf(name.trim())) || declaresResidency(plan)) continue;
    throw invalid(
      `${field}.residency`,
      'is only a value for your code to read, and would not restrict the run. Pass it at the top level, as in invoke(input, { residency: "eu" }), or declare it in the context schema',
    );
  }
}

function declaresResidency({ contextSchema }: Plan): boolean {
  if (!contextSchema) return false;
  try {
    return readProperty(jsonSchemaOf(contextSchema, "context").properties, "residency") !== undefined;
  } catch {
    // JSON Schema cannot express every schema. Zod and Valibot still list their fields.
    const fields = readProperty(contextSchema, "shape") ?? readProperty(contextSchema, "entries");
    return readProperty(fields, "residency") !== undefined;
  }
}

/** Returns the residency rule for an in-process run. Throws `ResidencyViolation` if the rule excludes this process. */
export function resolveLocalResidency(
  config: InvokeConfig,
  plan: Plan,
  location: ProcessResidency,
): ResidencyRule | undefined {
  const { region } = location;
  const rule = resolveResidency(config, plan, location);
  if (!rule || allowsRegion(rule, region)) return rule;
  const where = region === "" ? "in no known region" : `in ${region}`;
  throw new AgentmaticError(
    "ResidencyViolation",
    `residency.regions: this process is ${where}, which the run's residency rule does not allow; run it in an allowed region and set the region option or AGENTMATIC_REGION; on Cloudflare or Deno Deploy, use edgeWorker.${region === "" ? explainHiddenLocation() : ""}`,
  );
}

/**
 * Builds the context of a checkpointed run. An inherited rule goes in `within`, so that it is not mistaken for a
 * request to widen the thread's rule.
 */
export function buildRunContext(
  config: InvokeConfig & WithSubject,
  plan: Plan,
  location: ProcessResidency,
): Pick<BoundRequest, "context" | "within" | "subject"> {
  const { caller, user, tenant, memoryScope, correlationId, trace, [callerSubject]: subject } = config;
  const rule = resolveResidency(config, plan, location);
  const context: Partial<RunContext> = {
    ...(caller === undefined ? {} : { caller }),
    ...(user === undefined ? {} : { user }),
    ...(tenant === undefined ? {} : { tenant }),
    ...(memoryScope === undefined ? {} : { memoryScope }),
    ...(correlationId === undefined ? {} : { correlationId }),
    ...(rule === undefined || config.residency === undefined ? {} : { residency: rule }),
    ...(trace === undefined ? {} : { trace }),
  };
  const sender = subject === undefined ? { context } : { context, subject };
  return rule === undefined || config.residency !== undefined ? sender : { ...sender, within: [rule] };
}

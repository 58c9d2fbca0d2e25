/** Checks a run's outbound calls, such as model and tool calls, against its residency rule before any data is sent. */
import { AgentmaticError } from "../../errors.ts";
import type { ResidencyRule } from "../run-record.ts";
import { metricNames } from "../telemetry/metrics/metric-definitions.ts";
import type { Metrics } from "../telemetry/metrics/metrics-interface.ts";
import { allowsRegion, formatRegions } from "./rule.ts";

/**
 * Throws `ResidencyViolation` unless the rule allows the target's region. A target without a region is outside every
 * rule.
 */
export function checkOutboundCall(
  rule: ResidencyRule | undefined,
  target: string,
  region: string | undefined,
  metrics: Metrics,
): void {
  if (!rule || allowsRegion(rule, region ?? "")) return;
  metrics.add(metricNames.residencyRefusals, 1, { gate: "call" });
  const where = region ? `in ${region}` : "in no known region";
  const text = `${target} is ${where}, outside of the run's residency rule (${formatRegions(rule.regions)}): it was not called`;
  throw new AgentmaticError("ResidencyViolation", text, { details: { filter: "residency", reason: "outbound-call" } });
}

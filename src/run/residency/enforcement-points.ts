/**
 * The five points at which residency is enforced. Each checks independently, so one faulty or misled check cannot leak
 * state.
 *
 * - `admission`: the process that accepts a run, before it stores the input.
 * - `dispatch`: the coordinator, just before it sends the run to a worker.
 * - `worker`: the worker, when it receives the run.
 * - `store`: the store, against its own region, before it saves the run record.
 * - `claim`: the claiming process, against the run's and the thread's rules, before it reads state.
 */
import { AgentmaticError } from "../../errors.ts";
import type { ResidencyRule } from "../run-record.ts";
import { metricNames } from "../telemetry/metrics/metric-definitions.ts";
import type { Metrics } from "../telemetry/metrics/metrics-interface.ts";
import { explainHiddenLocation } from "./platform-location.ts";
import { allowsRegion, formatRegions } from "./rule.ts";
import { Zones } from "./zones.ts";

export const enforcementPoints = ["admission", "dispatch", "worker", "store", "claim"] as const;
export type EnforcementPoint = (typeof enforcementPoints)[number];

export interface RegionChecker {
  /** Throws `ResidencyViolation` with `details.gate` unless the rule allows the region. */
  check(point: EnforcementPoint, rule: ResidencyRule | undefined, subject: string, region: string): void;
}

/**
 * Counts each rejection in a metric. `unsafeWithout` disables one enforcement point, so tests can show that it is
 * needed.
 */
export function createRegionChecker(metrics: Metrics, unsafeWithout?: EnforcementPoint): RegionChecker {
  return {
    check(point, rule, subject, region) {
      if (!rule || allowsRegion(rule, region) || point === unsafeWithout) return;
      metrics.add(metricNames.residencyRefusals, 1, { gate: point });
      throw residencyViolation(point, rule, subject, region);
    },
  };
}

/** Called by savers with their own region. Throws `ResidencyViolation` if the rule does not allow it. */
export function checkStoreRegion(rule: ResidencyRule | undefined, region: string): void {
  if (rule && !allowsRegion(rule, region)) throw residencyViolation("store", rule, "the store", region);
}

function residencyViolation(
  point: EnforcementPoint,
  { regions }: ResidencyRule,
  subject: string,
  region: string,
): AgentmaticError {
  const where = region === "" ? "in no known region" : `in ${region}`;
  const fix = region === "" ? `. ${describeRegionSetting(point, subject)}` : describeZone(region);
  const text = `residency.regions: ${subject} is ${where}, outside of ${formatRegions(regions)}${fix}`;
  return new AgentmaticError("ResidencyViolation", text, { details: { filter: "residency", gate: point } });
}

function describeRegionSetting(point: EnforcementPoint, subject: string): string {
  if (subject.endsWith("store")) return 'Set its region with "agentmatic residency set-region".';
  // At a dispatch, the subject is a worker, to which this process's permissions do not apply.
  return `Set its region with the region option or AGENTMATIC_REGION.${point === "dispatch" ? "" : explainHiddenLocation()}`;
}

/** Explains both a misspelt zone, such as "europe", and a misleading region name, such as London's eu-west-2. */
function describeZone(region: string): string {
  const zone = new Zones().zoneOf(region);
  return zone === undefined || zone === region ? "" : `. By default, ${region} belongs to zone "${zone}".`;
}

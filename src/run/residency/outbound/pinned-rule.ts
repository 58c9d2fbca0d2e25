/** The rule of a pinned process, which applies to every connection that the process opens. */

import { readEnvironmentVariable } from "../../../util/optional-runtime-apis.ts";
import type { ResidencyRule } from "../../run-record.ts";
import { readDefaultRule, regionFromEnvironment, zonesFromEnvironment } from "../environment-settings.ts";
import { expandRule } from "../rule.ts";
import { Zones, type ZoneTable } from "../zones.ts";

/** Each member defaults to its environment variable. */
export interface ProcessLocation {
  readonly region?: string | undefined;
  readonly residency?: string | readonly string[] | undefined;
  readonly zones?: ZoneTable | undefined;
}

export const unknownLocationAdvice = "a pinned process needs AGENTMATIC_REGION or AGENTMATIC_RESIDENCY";

const key = Symbol.for("agentmatic.process-location");
const globals = globalThis as { [key]?: ProcessLocation & { readonly isWorker?: boolean } };
const variables = ["AGENTMATIC_REGION", "AGENTMATIC_RESIDENCY", "AGENTMATIC_ZONES"];

/** Env files may be loaded after the first read, so the rule is kept together with its source. */
let cached: { readonly source: string; readonly rule: ResidencyRule } | undefined;

/** Registers the location from a worker's or server's options with the guard. `isWorker` says that it has no backend. */
export function locateProcess({ region, residency, zones }: ProcessLocation, isWorker = false): void {
  globals[key] = { region, residency, zones, isWorker: isWorker || globals[key]?.isWorker === true };
}

/** Such a process does nothing but execute runs under that rule, so pinning it refuses no request of a backend. */
export function isWorkerWithRule(): boolean {
  const location = globals[key];
  return !!location?.isWorker && (location.residency ?? readEnvironmentVariable("AGENTMATIC_RESIDENCY")) !== undefined;
}

/** Returns the process's default rule, or else the zone of its region. Without either, the rule allows no region. */
export function pinnedRule(): ResidencyRule {
  const location = globals[key] ?? {};
  const source = JSON.stringify([location, variables.map(readEnvironmentVariable)]);
  if (cached?.source !== source) cached = { source, rule: resolvePinnedRule(location) };
  return cached.rule;
}

export function resolvePinnedRule(location: ProcessLocation): ResidencyRule {
  const zones = new Zones(location.zones ?? zonesFromEnvironment());
  const region = location.region || regionFromEnvironment();
  const rule = readDefaultRule(location.residency) ?? zones.zoneOf(region) ?? region;
  return rule === "" ? { regions: [] } : expandRule(rule, zones);
}

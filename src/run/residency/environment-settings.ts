/** The residency settings that a process reads from its environment when no option sets them. */

import { readEnvironmentVariable } from "../../util/optional-runtime-apis.ts";
import type { ResidencyRule } from "../run-record.ts";
import { parseRuleNames } from "./rule.ts";
import { parseZones, Zones, type ZoneTable } from "./zones.ts";

/** Returns "" if the region is unknown. */
export function regionFromEnvironment(): string {
  return readEnvironmentVariable("AGENTMATIC_REGION") ?? "";
}

/**
 * Returns the region that Vercel or AWS Lambda reports if it is in another zone than the declared one. A function can be
 * deployed to the platform's default region while its settings still say `eu-west-1`.
 */
export function correctDeclaredRegion(declared: string): string {
  const isLambda = readEnvironmentVariable("AWS_LAMBDA_FUNCTION_NAME");
  const reported = readEnvironmentVariable("VERCEL_REGION") || (isLambda && readEnvironmentVariable("AWS_REGION"));
  if (!reported || reported === "dev1") return declared;
  const [declaredZone, reportedZone] = [declared, reported].map((region) => new Zones().zoneOf(region));
  // Only the zone `eu` lists Vercel's names, so an unknown name contradicts no other zone.
  const isKnown = declaredZone === "eu" || (declaredZone && reportedZone);
  return isKnown && declaredZone !== reportedZone ? reported : declared;
}

export function zonesFromEnvironment(): ZoneTable | undefined {
  const text = readEnvironmentVariable("AGENTMATIC_ZONES");
  return text === undefined ? undefined : parseZones(text, "AGENTMATIC_ZONES");
}

/** Returns the rule for all of a process's runs: the option, or else `AGENTMATIC_RESIDENCY`. Throws `InvalidArgument`. */
export function readDefaultRule(option?: string | readonly string[]): ResidencyRule | undefined {
  const setting = option ?? readEnvironmentVariable("AGENTMATIC_RESIDENCY");
  return setting === undefined
    ? undefined
    : parseRuleNames(setting, option === undefined ? "AGENTMATIC_RESIDENCY" : "residency");
}

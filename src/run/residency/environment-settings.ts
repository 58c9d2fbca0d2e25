/** The residency settings that a process reads from its environment when no option sets them. */

import { readEnvironmentVariable } from "../../util/optional-runtime-apis.ts";
import type { ResidencyRule } from "../run-record.ts";
import { parseRuleNames } from "./rule.ts";
import { parseZones, Zones, type ZoneTable } from "./zones.ts";

/** Returns "" if the region is unknown. */
export function regionFromEnvironment(): string {
  return readEnvironmentVariable("AGENTMATIC_REGION") ?? "";
}

/** Whether the operator vouches for the declared region where a serverless platform reports none. */
export function isRegionTrusted(): boolean {
  return readEnvironmentVariable("AGENTMATIC_TRUST_REGION") === "true";
}

/**
 * Returns the region that a serverless platform reports if it is in another zone than the declared one. A function can be
 * deployed to the platform's default region while its settings still say `eu-west-1`. Returns "" on Cloudflare and Deno
 * Deploy without a report, because they execute code near each caller.
 */
export function correctDeclaredRegion(declared: string, custom?: ZoneTable, isTrusted = false): string {
  const read = readEnvironmentVariable;
  const reported =
    read("VERCEL_REGION") ||
    (read("AWS_LAMBDA_FUNCTION_NAME") && read("AWS_REGION")) ||
    read("DENO_REGION")?.replace("gcp-", "");
  if (!reported || reported === "dev1") {
    const runsAnywhere =
      read("DENO_DEPLOY") || read("DENO_DEPLOYMENT_ID") || globalThis.navigator?.userAgent === "Cloudflare-Workers";
    return runsAnywhere && !isTrusted && !isRegionTrusted() ? "" : declared;
  }
  const zones = new Zones(custom ?? zonesFromEnvironment());
  const [declaredZone, reportedZone] = [declared, reported].map((region) => zones.zoneOf(region));
  // Of the built-in zones, only `eu` lists Vercel's names, so an unknown name contradicts none of the others.
  const isKnown = declaredZone && (declaredZone === "eu" || reportedZone || zones.custom[declaredZone]);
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

/** The residency settings that a process reads from its environment when no option sets them. */

import { invalid } from "../../errors.ts";
import { readEnvironmentVariable } from "../../util/optional-runtime-apis.ts";
import type { ResidencyRule } from "../run-record.ts";
import { parseRuleNames } from "./rule.ts";
import { parseZones, type ZoneTable } from "./zones.ts";

/** Returns "" if the region is unknown. */
export function regionFromEnvironment(): string {
  return readEnvironmentVariable("AGENTMATIC_REGION") ?? "";
}

/** Whether the operator vouches for a declared region that a serverless platform cannot confirm. Throws `InvalidArgument`. */
export function isRegionTrusted(): boolean {
  const text = readEnvironmentVariable("AGENTMATIC_TRUST_REGION") ?? "false";
  if (!/^(true|false|1|0)$/i.test(text)) throw invalid("AGENTMATIC_TRUST_REGION", 'must be "true" or "false"');
  return /^(true|1)$/i.test(text);
}

export function zonesFromEnvironment(): ZoneTable | undefined {
  const text = readEnvironmentVariable("AGENTMATIC_ZONES");
  return text === undefined ? undefined : parseZones(text, "AGENTMATIC_ZONES");
}

/** Returns an owner's rule for all runs, or else `AGENTMATIC_RESIDENCY`. With null, the owner ignores that variable. */
export function ruleOrDefault(rule: ResidencyRule | null | undefined): ResidencyRule | undefined {
  return rule === null ? undefined : (rule ?? readDefaultRule());
}

/** Returns the rule for all of a process's runs: the option, or else `AGENTMATIC_RESIDENCY`. Throws `InvalidArgument`. */
export function readDefaultRule(option?: string | readonly string[]): ResidencyRule | undefined {
  const setting = option ?? readEnvironmentVariable("AGENTMATIC_RESIDENCY");
  return setting === undefined
    ? undefined
    : parseRuleNames(setting, option === undefined ? "AGENTMATIC_RESIDENCY" : "residency");
}

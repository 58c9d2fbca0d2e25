/** The residency settings that a process reads from its environment when no option sets them. */
import type { ResidencyRule } from "../run/run-record.ts";
import { readEnvironmentVariable } from "../util/optional-runtime-apis.ts";
import { parseRuleNames } from "./rule.ts";
import { parseZones, type ZoneTable } from "./zones.ts";

/** Returns "" if the region is unknown. */
export function regionFromEnvironment(): string {
  return readEnvironmentVariable("AGENTMATIC_REGION") ?? "";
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

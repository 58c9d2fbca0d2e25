/** Reads the `residency` that a LangGraph `Auth` returns for a user. */
import type { Logger } from "../../../src/ports.ts";
import { expandRule, intersectAllRules, parseRuleNames } from "../../../src/residency/rule.ts";
import { Zones } from "../../../src/residency/zones.ts";
import { readProperty } from "../../../src/util/read-property.ts";

type Names = readonly string[] | undefined;

/**
 * Returns a function that narrows a token's rule to the user's. A value that names no known zone or region may be a field
 * of the application's own, so it is ignored with one warning.
 */
export function createUserRuleReader(
  zones: Zones | undefined,
  logger: Logger,
): (token: Names, value: unknown) => Names {
  const known = zones ?? new Zones();
  let hasWarned = false;
  return (token, value) => {
    if (value === undefined || value === null) return token;
    const setting = readProperty(value, "regions") ?? value;
    const names = typeof setting === "string" ? setting.split(",") : [setting].flat();
    if (!names.some((name) => typeof name === "string" && known.zoneOf(name) !== undefined)) {
      if (!hasWarned) logger.log("warn", "A user's residency names no known zone or region, so it restricts nothing");
      hasWarned = true;
      return token;
    }
    const own = parseRuleNames(
      names.map((name) => String(name).trim()),
      "authenticate: residency",
    );
    return (token ? intersectAllRules([own, token].map((rule) => expandRule(rule, known)))! : own).regions;
  };
}

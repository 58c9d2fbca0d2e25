/** Reads the `residency` that a LangGraph `Auth` returns for a user. */
import { AgentmaticError } from "../../../src/errors.ts";
import { expandRule, intersectAllRules, parseRuleNames } from "../../../src/run/residency/rule.ts";
import { Zones } from "../../../src/run/residency/zones.ts";
import { readProperty } from "../../../src/util/read-property.ts";
import { normalizeRegion } from "../../../src/util/region-names.ts";

type Names = readonly string[] | undefined;

/**
 * Returns a function that narrows a token's rule to the user's. It throws `FailedPrecondition` for a value that names no zone or
 * region, such as a country, because it would restrict nothing.
 */
export function createUserRuleReader(
  zones: Zones | undefined,
  serverRegion: string,
): (token: Names, value: unknown) => Names {
  const known = zones ?? new Zones();
  return (token, value) => {
    if (value === undefined || value === null) return token;
    const setting = readProperty(value, "regions") ?? value;
    const names = typeof setting === "string" ? setting.split(",") : [setting].flat();
    const texts = names.filter((name) => typeof name === "string").map(normalizeRegion);
    const isRule =
      setting !== value ||
      texts.some((name) => known.zoneOf(name) !== undefined || (name === normalizeRegion(serverRegion) && name !== ""));
    if (!isRule) {
      const text = `authenticate: residency names no known zone or region. Return one such as "eu", define it in AGENTMATIC_ZONES, or rename the field if it is your own.`;
      throw new AgentmaticError("FailedPrecondition", text, { details: { field: "residency" } });
    }
    const own = parseRuleNames(
      names.map((name) => String(name).trim()),
      "authenticate: residency",
    );
    return (token ? intersectAllRules([own, token].map((rule) => expandRule(rule, known)))! : own).regions;
  };
}

/** Reads the `residency` that a LangGraph `Auth` returns for a user. */
import { AgentmaticError } from "../../../src/errors.ts";
import type { Logger } from "../../../src/ports.ts";
import { expandRule, intersectAllRules, parseRuleNames } from "../../../src/run/residency/rule.ts";
import { Zones } from "../../../src/run/residency/zones.ts";
import { readProperty } from "../../../src/util/read-property.ts";
import { normalizeRegion } from "../../../src/util/region-names.ts";

type Names = readonly string[] | undefined;

/** Matches other words for the EU, and names in the style of a cloud region, such as `ap-south-1`. */
const regionLikeName = /^e\W?u|^(ue|eea|gdpr)$|europe|^[a-z]+([-_][a-z]+)+[-_]?\d/;

/**
 * Returns a function that narrows a token's rule to the user's. It throws `FailedPrecondition` for a misspelled zone or region.
 * A value that resembles none, such as a country, may be a field of the application's own, and is ignored with one warning.
 */
export function createUserRuleReader(
  zones: Zones | undefined,
  serverRegion: string,
  logger: Logger,
): (token: Names, value: unknown) => Names {
  const known = zones ?? new Zones();
  let hasWarned = false;
  return (token, value) => {
    if (value === undefined || value === null) return token;
    const setting = readProperty(value, "regions") ?? value;
    const names = typeof setting === "string" ? setting.split(",") : [setting].flat();
    const texts = names.filter((name) => typeof name === "string").map(normalizeRegion);
    const isRule =
      setting !== value ||
      texts.some((name) => known.zoneOf(name) !== undefined || (name === normalizeRegion(serverRegion) && name !== ""));
    if (!isRule) {
      const misspelled = texts.find((name) => resemblesRegion(name, known));
      if (misspelled !== undefined) {
        const text = `authenticate: residency "${misspelled}" is not a known zone or region. Return one such as "eu", or define it in AGENTMATIC_ZONES.`;
        throw new AgentmaticError("FailedPrecondition", text, { details: { field: "residency" } });
      }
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

function resemblesRegion(name: string, zones: Zones): boolean {
  // Most country codes are one letter away from a short name.
  const longNames = [...zones.regions, ...Object.keys(zones.custom)].filter(({ length }) => length > 3);
  return regionLikeName.test(name) || longNames.some((known) => differsByTypo(name, normalizeRegion(known)));
}

/** Whether dropping at most one character from each makes the names equal. */
function differsByTypo(a: string, b: string): boolean {
  const variants = (name: string) => [name, ...Array.from(name, (_, at) => name.slice(0, at) + name.slice(at + 1))];
  return Math.abs(a.length - b.length) <= 1 && variants(a).some((variant) => variants(b).includes(variant));
}

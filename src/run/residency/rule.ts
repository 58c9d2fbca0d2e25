/** Residency rules: the regions that may compute a run and hold its data. */
import { AgentmaticError, invalid } from "../../errors.ts";
import { isRegionName, normalizeRegion } from "../../util/region-names.ts";
import { isObject } from "../request/field-validators.ts";
import type { ResidencyRule } from "../run-record.ts";
import { impliedEuRegions, includesRegion, newerEuRegions, Zones } from "./zones.ts";

/**
 * Where a run may execute and be stored: a zone or region name, a list of them, or a predicate over all known regions.
 */
export type Residency = string | readonly string[] | ResidencyRule | ((region: string) => boolean);

const maxRegions = 512;
const maxListedRegions = 4;

/** Expands a rule to its stored form, a list of regions. Throws `InvalidArgument`. */
export function expandRule(requested: Residency, zones: Zones, field = "residency"): ResidencyRule {
  const names =
    typeof requested === "function"
      ? zones.regions.filter((region) => requested(region) === true)
      : typeof requested === "string"
        ? [requested]
        : isObject(requested) && "regions" in requested
          ? requested.regions
          : requested;
  if (!Array.isArray(names) || names.some((name) => typeof name !== "string" || name.trim() === "")) {
    throw invalid(`${field}.regions`, "must be names of zones or regions");
  }
  const expanded = names.flatMap((name) => zones.regionsOf(name));
  const regions = [...new Map(expanded.map((region) => [normalizeRegion(region), region])).values()];
  if (regions.length === 0) throw invalid(`${field}.regions`, "is empty, which allows no region at all");
  if (regions.length > maxRegions) throw invalid(`${field}.regions`, `names more than ${maxRegions} regions`);
  return { regions };
}

/** Reads a list of zones or regions, or comma-separated text, without expanding it. Throws `InvalidArgument`. */
export function parseRuleNames(setting: unknown, field: string): ResidencyRule {
  const names = typeof setting === "string" ? setting.split(",").map((name) => name.trim()) : setting;
  const isName = (name: unknown) => typeof name === "string" && isRegionName(name);
  if (Array.isArray(names) && names.length > 0 && names.every(isName)) return { regions: [...names] };
  throw invalid(field, 'must name zones or regions, such as "eu"');
}

/** An unknown region ("") is outside of every rule. */
export function allowsRegion({ regions }: ResidencyRule, region: string): boolean {
  return region !== "" && includesRegion(regions, region);
}

/** Whether `limit` allows every region that `rule` does. An undefined rule allows all regions. */
export function isWithinRule(rule: ResidencyRule | undefined, limit: ResidencyRule): boolean {
  return rule?.regions.every((region) => allowsRegion(limit, region)) ?? false;
}

/** Whether a rule allows a reader that is in a region, or is restricted to several comma-separated ones. */
export function allowsReader(rule: ResidencyRule, readerRegion: string): boolean {
  return readerRegion.split(",").some((region) => allowsRegion(rule, region));
}

/** Adds the regions that the zones named in a stored rule have gained since it was stored. */
export function withCurrentZones({ regions }: ResidencyRule, zones: Zones): ResidencyRule {
  return { regions: [...new Set(regions.flatMap((name) => zones.regionsOf(name)))] };
}

/** Returns the requested rule, or else the current one. Throws `ResidencyViolation` if the request adds a region. */
export function narrowRule(
  current: ResidencyRule | undefined,
  requested: ResidencyRule | undefined,
  subject: string,
  reason?: string,
  zones?: Zones,
): ResidencyRule | undefined {
  if (!current || !requested) return requested ?? current;
  const wider = requested.regions.filter((region) => !allowsRegion(current, region));
  if (wider.length === 0) return requested;
  const shared = intersectRules(requested, current)!;
  const grown = zones ? withCurrentZones(shared, zones) : shared;
  if (wider.every((region) => allowsRegion(grown, region) || isZoneGrowth(shared, region))) return shared;
  const text = `residency.regions: ${subject} is bound to ${formatRegions(current.regions)}. A rule can only be narrowed, so remove ${formatRegions(wider)}.`;
  throw new AgentmaticError("ResidencyViolation", text, {
    details: { filter: "residency", ...(reason ? { reason } : {}) },
  });
}

/**
 * Whether the request may name the region only because a built-in zone has grown since the rule was stored. The same
 * `residency` option must keep working after an upgrade, so such regions are dropped instead of rejected.
 */
function isZoneGrowth(shared: ResidencyRule, region: string): boolean {
  const builtIn = new Zones();
  const zone = builtIn.zoneOf(region);
  if (zone === undefined) return false;
  if (allowsRegion(shared, zone)) return true;
  // A rule made from a predicate has no zone name.
  const predatesRegion = newerEuRegions.includes(region) && !newerEuRegions.some((name) => allowsRegion(shared, name));
  return predatesRegion && shared.regions.some((name) => builtIn.zoneOf(name) === zone);
}

/** Returns the regions that both rules allow. An undefined rule allows every region. */
export function intersectRules(
  first: ResidencyRule | undefined,
  second: ResidencyRule | undefined,
): ResidencyRule | undefined {
  if (!first || !second) return first ?? second;
  const regions = first.regions.filter((region) => allowsRegion(second, region));
  const implied = impliedEuRegions.filter(
    (region) => second.regions.includes(region) && allowsRegion(first, region) && !includesRegion(regions, region),
  );
  return { regions: [...regions, ...implied] };
}

/** Intersects the rules, or returns undefined if there are none. Throws `ResidencyViolation` if no region remains. */
export function intersectAllRules(rules: readonly ResidencyRule[]): ResidencyRule | undefined {
  const rule = rules.reduce<ResidencyRule | undefined>(intersectRules, undefined);
  if (!rule || rule.regions.length > 0) return rule;
  const text = `residency.regions: no region is within all of ${rules.map(({ regions }) => formatRegions(regions)).join("; ")}`;
  throw new AgentmaticError("ResidencyViolation", text, { details: { filter: "residency" } });
}

/** Abbreviates a region list for messages, since a zone can have dozens. */
export function formatRegions(regions: readonly string[]): string {
  const more = regions.length - maxListedRegions;
  return more > 0 ? `${regions.slice(0, maxListedRegions).join(", ")} and ${more} more` : regions.join(", ");
}

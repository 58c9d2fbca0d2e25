/**
 * Finds out where a serverless function is executing. The platform decides that, often per request, so a configured
 * region is only a claim, and what the platform reports takes precedence.
 */
import { isVariableHidden, readEnvironmentVariable } from "../../util/optional-runtime-apis.ts";
import { isRegionName, normalizeRegion } from "../../util/region-names.ts";
import { isRegionTrusted, zonesFromEnvironment } from "./environment-settings.ts";
import { Zones, type ZoneTable } from "./zones.ts";

export type ServerlessPlatform = "Cloudflare Workers" | "Vercel" | "AWS Lambda" | "Deno Deploy";

/** What the operator says about a process's location. */
export interface DeclaredLocation {
  /** The process's region. On a serverless platform, the location that the platform reports replaces it. */
  readonly region?: string | undefined;
  /**
   * Vouches for `region` where a serverless platform reports no location. It never overrides a reported location. Do not set
   * it with Cloudflare's cron triggers, which can execute in any data center. Default: `AGENTMATIC_TRUST_REGION`, or false.
   */
  readonly trustRegion?: boolean | undefined;
}

interface PlatformReport {
  readonly platform: ServerlessPlatform;
  /** Every location that handles the request. Empty if the platform does not say. */
  readonly locations: readonly string[];
}

/**
 * Cloudflare's data centers, named after airports, and Vercel's regions, where `defaultZones` lacks them. Any other
 * location is in no zone until the operator adds it to one. The data centers were checked against
 * https://github.com/Netrvin/cloudflare-colo-list of August 2026, which lacks only Edinburgh. The EU is complete.
 */
const locationsByZone: Readonly<Record<string, string>> = {
  eu: "ath bcn bod bru bts bud cph dub dus got ham hel lca lis lju lux lys mla mrs muc mxp fco pmo prg rix skg sof str tll txl vie vno wro zag",
  uk: "edi lhr man lhr1",
  ch: "gva zrh",
  us: "atl bos den dfw dtw ewr iad iah lax mci mia msp ord pdx phx sea sjc slc cle1 iad1 pdx1 sfo1",
  ca: "yhz yul yvr ywg yxe yyc yyz yul1",
};

/** The AWS regions of those Vercel regions that are in no built-in zone, from https://vercel.com/docs/regions. */
const awsRegions: Readonly<Record<string, string>> = {
  bom1: "ap-south-1",
  cpt1: "af-south-1",
  dxb1: "me-central-1",
  gru1: "sa-east-1",
  hkg1: "ap-east-1",
  hnd1: "ap-northeast-1",
  icn1: "ap-northeast-2",
  kix1: "ap-northeast-3",
  sin1: "ap-southeast-1",
  syd1: "ap-southeast-2",
};

/** Matches the region names of AWS, Google Cloud and Vercel: `ap-south-1`, `asia-east1` and `bom1`. */
const platformRegionPattern = /^([a-z]+-(north|south|east|west|central)[a-z]*-?|[a-z]{3})\d$/;

/** The variables by which a platform shows itself and reports its location. */
const platformVariables: readonly string[] = [
  "VERCEL",
  "VERCEL_REGION",
  "AWS_LAMBDA_FUNCTION_NAME",
  "AWS_REGION",
  "DENO_DEPLOY",
  "DENO_DEPLOYMENT_ID",
  "DENO_REGION",
];

/** Returns undefined on an ordinary server. Pass the incoming request, if there is one. */
export function detectServerlessPlatform(request?: Request): ServerlessPlatform | undefined {
  return readPlatformReport(request)?.platform;
}

/**
 * Returns the region that residency rules are checked against, or "" if it is unknown, which no rule allows. On an
 * ordinary server that is the declared region.
 *
 * @param request The request as the platform delivered it. Cloudflare reports the location only there.
 */
export function verifyRegion(declared: DeclaredLocation, request?: Request, zones: Zones = new Zones()): string {
  const report = readPlatformReport(request);
  if (!report && listHiddenVariables(report).length === 0) return declared.region ?? "";
  if (!report || report.locations.length === 0)
    return (declared.trustRegion ?? isRegionTrusted()) === true ? (declared.region ?? "") : "";
  const regions = new Set(report.locations.map((location) => toRegion(location, zones)));
  if (regions.size === 1) return [...regions][0]!;
  const [zone, ...otherZones] = new Set([...regions].map((region) => zones.zoneOf(region)));
  return otherZones.length === 0 ? (zone ?? "") : "";
}

/**
 * Like `verifyRegion`, for an application that has no request at hand. It keeps a declared region that the platform's report
 * confirms, by name or by zone. A function can be deployed to the platform's default region while its settings say `eu-west-1`.
 */
export function correctDeclaredRegion(declared: string, custom?: ZoneTable, isVerified = false): string {
  const report = readPlatformReport();
  const isHidden = listHiddenVariables(report).length > 0;
  if ((!report && !isHidden) || declared === "") return declared;
  const isTrusted = isVerified || isRegionTrusted();
  if (!report || isHidden) return isTrusted ? declared : "";
  const [location] = report.locations;
  // Vercel and Lambda always report a deployed function's region, so this is a build or a developer's machine.
  if (!location) return isTrusted || report.platform === "Vercel" || report.platform === "AWS Lambda" ? declared : "";
  if ([location, awsRegions[location]].includes(normalizeRegion(declared))) return declared;
  const zones = new Zones(custom ?? zonesFromEnvironment());
  const zone = zones.zoneOf(declared);
  // A name of the operator's own, such as `frankfurt`, cannot be compared unless it is in a zone.
  const isOwnName = !platformRegionPattern.test(normalizeRegion(declared));
  return (zone ? zone === zones.zoneOf(toRegion(location, zones)) : isTrusted || isOwnName) ? declared : location;
}

/** Returns the sentences to add to an error about this process's unknown region, or "" if Deno's permissions are not a cause. */
export function explainHiddenLocation(): string {
  const hidden = listHiddenVariables(readPlatformReport());
  if (hidden.length === 0 || isRegionTrusted()) return "";
  return ` Deno hides the variables by which a serverless platform reports its region, so a declared region is not accepted. Add ${hidden.join(",")} to --allow-env. On an ordinary server, you can set AGENTMATIC_TRUST_REGION=true instead.`;
}

/** Returns the hidden variables that could contradict a declared region. None can if a platform has reported its location. */
function listHiddenVariables(report: PlatformReport | undefined): string[] {
  return report?.locations.length ? [] : platformVariables.filter(isVariableHidden);
}

function readPlatformReport(request?: Request): PlatformReport | undefined {
  const cf = (request as { cf?: { colo?: unknown; clientIp?: unknown } } | undefined)?.cf;
  if (request && typeof cf?.colo === "string") {
    // `cf.country` is the caller's country, and `cf.colo` the data center that received the request. A placement hint
    // forwards it to a second one. A caller could forge that header, so it adds a location and never replaces one.
    const placement = /remote-(\w*)/i.exec(request.headers.get("cf-placement") ?? "")?.[1];
    return createReport("Cloudflare Workers", cf.colo, ...(placement === undefined ? [] : [placement || "unknown"]));
  }
  const vercelRegion = readEnvironmentVariable("VERCEL_REGION");
  // A developer's machine has `dev1` under `vercel dev`, and no region after `vercel env pull`.
  if (vercelRegion ? vercelRegion === "dev1" : readEnvironmentVariable("VERCEL_ENV") === "development")
    return undefined;
  // Vercel comes before Lambda, on which it runs, because its projects may overwrite AWS_REGION.
  if (vercelRegion || readEnvironmentVariable("VERCEL")) return createReport("Vercel", vercelRegion);
  if (readEnvironmentVariable("AWS_LAMBDA_FUNCTION_NAME"))
    return createReport("AWS Lambda", readEnvironmentVariable("AWS_REGION"));
  if (["DENO_DEPLOY", "DENO_DEPLOYMENT_ID", "DENO_REGION"].some(readEnvironmentVariable))
    return createReport("Deno Deploy", readEnvironmentVariable("DENO_REGION")?.replace(/^gcp-/, ""));
  // A self-hosted workerd, which stays where its operator put it, describes the client's socket instead.
  if (cf?.clientIp !== undefined) return undefined;
  const onWorkerd = cf !== undefined || globalThis.navigator?.userAgent === "Cloudflare-Workers";
  return onWorkerd ? createReport("Cloudflare Workers") : undefined;
}

function createReport(platform: ServerlessPlatform, ...names: (string | undefined)[]): PlatformReport {
  return { platform, locations: names.map((name) => normalizeRegion(name ?? "")).filter(isRegionName) };
}

/** Stored rules do not list the names in `locationsByZone`, but they do list the zone's own name. */
function toRegion(location: string, zones: Zones): string {
  if (zones.zoneOf(location) !== undefined) return location;
  const zone = Object.keys(locationsByZone).find((name) => locationsByZone[name]!.split(" ").includes(location));
  const isRedefined = Object.keys(zones.custom).some((name) => normalizeRegion(name) === zone);
  return zone === undefined || isRedefined ? location : zone;
}

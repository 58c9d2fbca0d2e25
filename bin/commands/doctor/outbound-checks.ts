/** Warns about ways in which a run's data can leave its regions although workers and stores are inside them. */
import type { Env } from "../../../adapters/host/config/environment.ts";
import type { OutboundSettings } from "../../../src/residency/outbound/outbound-settings.ts";
import type { Zones } from "../../../src/residency/zones.ts";
import { type Check, ok, warning } from "./setup-checks.ts";

export interface ObservedOutbound extends OutboundSettings {
  readonly env: Env;
  readonly zones: Zones;
  /** The store's region, or else this application's, or "". */
  readonly region: string;
  /** Whether a graph or the environment declares a rule. Calls and tokens may have rules that `doctor` cannot see. */
  readonly hasRules: boolean;
}

interface BackgroundSender {
  readonly name: string;
  readonly enabledBy: readonly string[];
  /** The variables that hold its URL. Default: `enabledBy`. */
  readonly urlIn?: readonly string[];
}

/** These batch the data of many runs or relay it, so the guard cannot attribute their requests to one run. */
const backgroundSenders: readonly BackgroundSender[] = [
  {
    name: "LangSmith tracing",
    enabledBy: ["LANGSMITH_TRACING", "LANGSMITH_TRACING_V2", "LANGCHAIN_TRACING", "LANGCHAIN_TRACING_V2"],
    urlIn: ["LANGSMITH_ENDPOINT", "LANGCHAIN_ENDPOINT"],
  },
  { name: "Langfuse tracing", enabledBy: ["LANGFUSE_PUBLIC_KEY"], urlIn: ["LANGFUSE_BASE_URL", "LANGFUSE_BASEURL"] },
  {
    name: "The OpenTelemetry exporter",
    enabledBy: ["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT"],
  },
  { name: "Sentry", enabledBy: ["SENTRY_DSN"] },
  { name: "An HTTP proxy", enabledBy: ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"] },
];

export function checkOutbound(setup: ObservedOutbound): Check[] {
  const { guard, hosts, zones, region, hasRules } = setup;
  if (region === "" && !hasRules) return [];
  const unknownRegions = hosts.regions.flatMap((name) => zones.explainUnknown(name) ?? []);
  return [
    ...(guard === "off" && !hasRules ? [] : [checkGuard(guard)]),
    ...unknownRegions.map((hint) => warning("outbound", `AGENTMATIC_HOST_REGIONS: ${hint}`)),
    ...backgroundSenders.flatMap((sender) => checkSender(sender, setup)),
  ];
}

function checkGuard(guard: OutboundSettings["guard"]): Check {
  if (guard === "enforce") return ok("outbound", "the guard is on here; workers need the same settings");
  const state = guard === "off" ? "is off" : "only reports";
  return warning(
    "outbound",
    `The guard ${state}, so nodes can send to any host. Set AGENTMATIC_OUTBOUND_GUARD=enforce.`,
  );
}

function checkSender(
  { name, enabledBy, urlIn = enabledBy }: BackgroundSender,
  { env, hosts, zones, region }: ObservedOutbound,
): Check[] {
  const variable = enabledBy.find((each) => env[each] && env[each] !== "false");
  if (variable === undefined) return [];
  // Only the host is shown, because the rest of such a URL may be a secret.
  const url = URL.parse(urlIn.map((each) => env[each]).find(Boolean) ?? "");
  const target = url ? hosts.regionOf(url) : undefined;
  const where = `${name} (${variable}) uses ${url?.host || "its default host"}, in ${target ?? "no known region"}`;
  if (target && (zones.zoneOf(target) ?? target) === (zones.zoneOf(region) ?? region)) return [ok("outbound", where)];
  const fix = "Turn it off, or use a host inside the zone and add it to AGENTMATIC_HOST_REGIONS.";
  return [warning("outbound", `${where}. The outbound guard cannot check what it sends. ${fix}`)];
}

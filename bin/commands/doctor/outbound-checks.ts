/** Warns about ways in which a run's data can leave its regions although workers and stores are inside them. */

import type { Env } from "../../../adapters/host/config/environment.ts";
import { listBlindSpots } from "../../../src/run/residency/outbound/blind-spots.ts";
import {
  type GuardMode,
  guardModes,
  type OutboundSettings,
} from "../../../src/run/residency/outbound/outbound-settings.ts";
import { globalEndpoints } from "../../../src/run/residency/outbound/provider-routing.ts";
import type { Zones } from "../../../src/run/residency/zones.ts";
import { type Check, ok, type ReachedWorker, warning } from "./setup-checks.ts";

export interface ObservedOutbound extends OutboundSettings {
  readonly env: Env;
  readonly zones: Zones;
  /** The store's region, or else this application's, or "". */
  readonly region: string;
  /** Whether a graph or the environment declares a rule. Calls and tokens may have rules that `doctor` cannot see. */
  readonly hasRules: boolean;
  readonly workers: readonly ReachedWorker[];
  /** This process's runtime: `node`, `deno` or `bun`. */
  readonly runtime: string;
}

interface BackgroundSender {
  readonly name: string;
  readonly enabledBy: readonly string[];
  /** The variables that hold its URL. Default: `enabledBy`. */
  readonly urlIn?: readonly string[];
  /** Deno and Bun connect to a proxy natively, so not even a pinned process sees that. */
  readonly isProxy?: boolean;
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
  { name: "An HTTP proxy", enabledBy: ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"], isProxy: true },
];

/** Azure chooses where to process a request by the type of its deployment, which the request does not show. */
const azureHost = /\.(openai|cognitiveservices|services\.ai)\.azure\.com(:|$)/;

export function checkOutbound(setup: ObservedOutbound): Check[] {
  const { guard, hosts, zones, region, hasRules, workers } = setup;
  if (region === "" && !hasRules && guard !== "pinned") return [];
  const unknownRegions = hosts.regions.flatMap((name) => zones.explainUnknown(name) ?? []);
  const modes = [guard, ...workers.map(({ info }) => info.outboundGuard)];
  const isGuardUsed = hasRules || modes.some((mode) => mode === "pinned" || mode === "report");
  return [
    ...(isGuardUsed ? checkGuards(setup) : []),
    ...unknownRegions.map((hint) => warning("outbound", `AGENTMATIC_HOST_REGIONS: ${hint}`)),
    ...hosts.entries.flatMap(([host, hostRegion]) =>
      hosts.transfers.has(host)
        ? ok(
            "outbound",
            `${host} is an approved transfer: runs may send data to it in ${hostRegion}, whatever their rule`,
          )
        : checkProviderRouting(host),
    ),
    ...backgroundSenders.flatMap((sender) => checkSender(sender, setup)),
  ];
}

/** Nodes execute on the workers, or else in this process. Those with the same mode and runtime share one result. */
function checkGuards({ guard, runtime, workers }: ObservedOutbound): Check[] {
  const processes = workers.map(({ address, info }) => ({
    name: address,
    mode: guardModes.find((mode) => mode === info.outboundGuard) ?? "off",
    runtime: info.runtime?.split(" ")[0] ?? "",
  }));
  if (processes.length === 0) processes.push({ name: "this process", mode: guard, runtime });
  return [...Map.groupBy(processes, ({ mode, runtime }) => `${mode} ${runtime}`).values()].flatMap((group) =>
    checkGuard(group.map(({ name }) => name).join(", "), group[0]!.mode, group[0]!.runtime),
  );
}

function checkGuard(where: string, mode: GuardMode, runtime: string): Check[] {
  if (mode === "off" || mode === "report") {
    const state = mode === "off" ? "is off" : "only reports";
    const fix = "Unset AGENTMATIC_OUTBOUND_GUARD.";
    return [warning("outbound", `The guard ${state} on ${where}, so nodes can send to any host. ${fix}`)];
  }
  const platform = 'let the platform enforce "agentmatic residency allow-list"';
  const fix = `To cover more, ${mode === "pinned" ? "" : "execute runs on a pinned worker and "}${platform}.`;
  const reach =
    mode === "pinned"
      ? "a pinned process, where it checks the connections of all code"
      : "a shared process, where it checks only what a run sends itself";
  return [
    ok("outbound", `the guard's mode is ${mode} on ${where}: ${reach}`),
    warning("outbound", `On ${where}, the guard does not see: ${listBlindSpots(mode, runtime).join(", ")}. ${fix}`),
  ];
}

function checkProviderRouting(host: string): Check[] {
  const regional = globalEndpoints.get(host.replace(/:\d+$/, ""));
  if (regional)
    return [
      warning("outbound", `${host} is declared, but its provider promises no region. Use a host such as ${regional}.`),
    ];
  const advice =
    "Azure processes Global deployments anywhere, and Data Zone ones throughout the zone. Check their types.";
  return azureHost.test(host) ? [warning("outbound", `${host}: ${advice}`)] : [];
}

function checkSender(
  { name, enabledBy, urlIn = enabledBy, isProxy }: BackgroundSender,
  { env, guard, hosts, zones, region }: ObservedOutbound,
): Check[] {
  const variable = enabledBy.find((each) => env[each] && env[each] !== "false");
  if (variable === undefined) return [];
  // Only the host is shown, because the rest of such a URL may be a secret.
  const url = URL.parse(urlIn.map((each) => env[each]).find(Boolean) ?? "");
  const target = url ? hosts.regionOf(url) : undefined;
  const where = `${name} (${variable}) uses ${url?.host || "its default host"}, in ${target ?? "no known region"}`;
  if (target && (zones.zoneOf(target) ?? target) === (zones.zoneOf(region) ?? region)) return [ok("outbound", where)];
  const fix = "Turn it off, or use a host inside the zone and add it to AGENTMATIC_HOST_REGIONS.";
  const effect =
    guard === "pinned" && !isProxy && !(url && hosts.isApprovedTransfer(url))
      ? "refuses its connections"
      : "cannot check what it sends";
  return [warning("outbound", `${where}. The outbound guard ${effect}. ${fix}`)];
}

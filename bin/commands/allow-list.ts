/** `agentmatic residency allow-list`: turns the host table into settings with which the platform enforces it. */
import process from "node:process";
import { type Command, Option } from "commander";
import { environment, splitList } from "../../adapters/host/config/environment.ts";
import { storeUrlFromEnv } from "../../adapters/host/config/store-url-from-env.ts";
import { formatAddress, isLoopback, parseAddress } from "../../adapters/host/network/address.ts";
import { invalid } from "../../src/errors.ts";
import { readDefaultRule } from "../../src/run/residency/environment-settings.ts";
import { HostRegions, transferSuffix } from "../../src/run/residency/outbound/host-regions.ts";
import { outboundSettings } from "../../src/run/residency/outbound/outbound-settings.ts";
import { resolvePinnedRule, unknownLocationAdvice } from "../../src/run/residency/outbound/pinned-rule.ts";
import { globalEndpoints } from "../../src/run/residency/outbound/provider-routing.ts";
import { allowsRegion } from "../../src/run/residency/rule.ts";
import type { ResidencyRule } from "../../src/run/run-record.ts";
import { addressOption } from "../settings/option-parsers.ts";
import { findStoreHosts } from "../settings/store-hosts.ts";
import { outputFor } from "./output.ts";

interface Flags {
  readonly format: "deno" | "helm";
  readonly region?: string;
  readonly residency?: string;
  readonly store?: string;
  readonly listen: string;
  readonly allow?: string;
}

interface AllowList {
  /** Each is `host`, `host:port` or `*.domain`. */
  readonly allowed: readonly string[];
  /** The hosts outside the rule that a wider entry of `allowed` would let through. */
  readonly denied: readonly string[];
}

export function addAllowList(residency: Command): void {
  residency
    .command("allow-list")
    .description("print the hosts that a pinned worker may reach, as Deno flags or as values for the Helm chart")
    .addOption(new Option("--format <name>", "who enforces the list").choices(["deno", "helm"]).makeOptionMandatory())
    .option("--region <region>", "the workers' region (default: AGENTMATIC_REGION)")
    .option("--residency <zones>", "the workers' rule (default: AGENTMATIC_RESIDENCY, or the region's zone)")
    .option("--store <url>", "store URL (default: from the environment)")
    .addOption(addressOption("--listen <host:port>", "the worker's address, for Deno").default("127.0.0.1:9090"))
    .option("--allow <hosts>", "more comma-separated hosts, such as peers and the address of --metrics")
    .action((flags: Flags, command: Command) => {
      const rule = resolvePinnedRule(flags);
      if (rule.regions.length === 0) throw invalid("--region", `is required: ${unknownLocationAdvice}`);
      const list = buildAllowList(outboundSettings().hosts, rule, listOwnHosts(flags));
      const value = flags.format === "deno" ? toDenoFlags(list, flags) : toChartValues(list, flags);
      // JSON is valid YAML.
      outputFor(command).print(value, () => (Array.isArray(value) ? value.join(" ") : JSON.stringify(value, null, 2)));
    });
}

function listOwnHosts({ store, allow = "" }: Flags): readonly string[] {
  const env = environment();
  const storeHosts = findStoreHosts(store ?? storeUrlFromEnv(env), env);
  if (!storeHosts && allow === "")
    process.stderr.write("warning: the list lacks the store, whose hosts are unknown; add them with --allow\n");
  const own = [...new Set([...(storeHosts ?? []), ...splitList(allow)])];
  // The table's parser rejects whatever is not a host, which could otherwise add flags to a command line.
  return new HostRegions(Object.fromEntries(own.map((host) => [host, "own"])), "--allow").entries.map(([host]) => host);
}

function buildAllowList(hosts: HostRegions, rule: ResidencyRule, own: readonly string[]): AllowList {
  const regions = new Map(hosts.entries);
  const isInside = (host: string) => hosts.transfers.has(host) || allowsRegion(rule, regions.get(host) ?? "");
  const inside = [...regions.keys()].filter(isInside);
  const outside = [...new Set([...regions.keys(), ...globalEndpoints.keys()])].filter((host) => !isInside(host));
  return {
    allowed: [...new Set([...inside, ...own])],
    denied: outside.filter((host) => inside.some((entry) => covers(entry, host))),
  };
}

/** Whether `entry` matches some address for which the host table prefers the more specific `host`. */
function covers(entry: string, host: string): boolean {
  const [[name, port], [otherName, otherPort]] = [splitPort(entry), splitPort(host)];
  if (name === otherName) return port === undefined;
  const sharesPort = port === undefined || otherPort === undefined || port === otherPort;
  // Deno's wildcards also match the domain itself.
  return sharesPort && name.startsWith("*.") && `.${otherName}`.endsWith(name.slice(1));
}

function toDenoFlags({ allowed, denied }: AllowList, { listen }: Flags): string[] {
  const address = parseAddress("--listen", listen);
  // The liveness thread listens on a random port.
  const hosts = new Set([...allowed, formatAddress(address), formatAddress({ ...address, port: 0 })]);
  return [`--allow-net=${[...hosts].join()}`, ...(denied.length > 0 ? [`--deny-net=${denied.join()}`] : [])];
}

function toChartValues({ allowed, denied }: AllowList, flags: Flags): object {
  if (denied.length > 0) {
    const problem = `has an entry inside the rule that also covers ${denied.join(", ")}`;
    throw invalid("AGENTMATIC_HOST_REGIONS", `${problem}. A network policy has no exceptions, so list each host.`);
  }
  const { entries, transfers } = outboundSettings().hosts;
  const egress = {
    enabled: true,
    residency: readDefaultRule(flags.residency)?.regions.join() ?? "",
    hostRegions: entries
      .map(([host, region]) => `${host}=${region}${transfers.has(host) ? transferSuffix : ""}`)
      .join(),
    // A network policy does not apply within a pod.
    hosts: allowed.filter((host) => !isLoopback(splitPort(host)[0].replace(/^\[|\]$/g, ""))),
  };
  return { egress };
}

function splitPort(host: string): [name: string, port: string | undefined] {
  const [, name = host, port] = /^(.*):(\d+)$/.exec(host) ?? [];
  return [name, port];
}

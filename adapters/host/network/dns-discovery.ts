/** Discovers workers through DNS, for example from a headless Kubernetes Service. */
import { lookup, Resolver, resolveSrv } from "node:dns/promises";
import { isIP } from "node:net";
import type { Discovery } from "../../../src/cluster/placement/worker-discovery-interface.ts";
import { AgentmaticError, invalid } from "../../../src/errors.ts";
import { formatAddress, parseAddress } from "./address.ts";

/** A longer answer indicates a misconfigured DNS zone and is truncated. */
const maxAddresses = 1000;
/** Applies only to explicit name servers. The system resolver has its own settings. */
const resolverOptions = { timeout: 2_000, tries: 2 };
/** Error codes for a name that has only the other address family. `ENOTFOUND` comes from non-compliant servers. */
const noRecordCodes: ReadonlySet<unknown> = new Set(["ENODATA", "ENOTFOUND"]);

export interface DnsOptions {
  /** Name servers to query, such as `10.0.0.10` or `10.0.0.10:53`. Default: the system resolver. */
  readonly servers?: readonly string[];
  /** Polling interval in milliseconds. Default: 5,000. */
  readonly everyMs?: number;
}

/** Creates a `Discovery` that polls DNS. Throws `InvalidArgument` for an invalid name, server or interval. */
export function dnsDiscovery(name: string, { servers, everyMs }: DnsOptions = {}): Discovery {
  if (everyMs !== undefined && !(Number.isFinite(everyMs) && everyMs > 0))
    throw invalid("everyMs", `must be a positive number of milliseconds, got ${everyMs}`);
  checkName(name);
  const dns = servers === undefined ? systemResolver : createResolver(servers);
  return { find: () => find(name, dns), ...(everyMs === undefined ? {} : { everyMs }) };
}

/**
 * Resolves a name to a sorted list of `HOST:PORT` addresses. `name:port` uses the A and AAAA records, and a name
 * without a port uses its highest-priority SRV records.
 *
 * @throws `InvalidArgument` for a malformed name, or `Unavailable` if the lookup fails.
 */
export async function resolve(name: string): Promise<string[]> {
  checkName(name);
  return find(name, systemResolver);
}

interface NameResolver {
  /** Returns the name's A and AAAA addresses. */
  hosts(name: string): Promise<string[]>;
  services(name: string): ReturnType<typeof resolveSrv>;
  /** Returns the hosts to dial for an SRV target. The name itself suffices if connections use the same resolver. */
  targets(name: string): Promise<string[]>;
}

/** Uses the system resolver, which also honours /etc/hosts and a pod's search domains. */
const systemResolver: NameResolver = {
  hosts: async (name) => (await lookup(name, { all: true })).map(({ address }) => address),
  services: (name) => resolveSrv(name),
  targets: async (name) => [name],
};

function createResolver(servers: readonly string[]): NameResolver {
  const resolver = new Resolver(resolverOptions);
  try {
    resolver.setServers(servers);
  } catch {
    throw invalid("servers", `"${servers.join(", ")}" must be IP addresses of name servers, such as 10.0.0.10:53`);
  }
  const hosts = async (name: string): Promise<string[]> => {
    if (isIP(name)) return [name];
    const [ipv4, ipv6] = await Promise.allSettled([resolver.resolve4(name), resolver.resolve6(name)]);
    if (ipv4.status === "rejected" && ipv6.status === "rejected") throw ipv4.reason;
    // Ignoring a failed lookup for one address family would make those workers appear to be gone.
    for (const part of [ipv4, ipv6])
      if (part.status === "rejected" && !noRecordCodes.has(part.reason.code)) throw part.reason;
    return [ipv4, ipv6].flatMap((part) => (part.status === "fulfilled" ? part.value : []));
  };
  return { hosts, services: (name) => resolver.resolveSrv(name), targets: hosts };
}

async function find(name: string, dns: NameResolver): Promise<string[]> {
  try {
    const found = /:\d+$/.test(name) ? await resolveHosts(name, dns) : await resolveServices(name, dns);
    return [...new Set(found)].sort().slice(0, maxAddresses);
  } catch (thrown) {
    const { code = "unknown error" } = thrown as NodeJS.ErrnoException;
    throw new AgentmaticError("Unavailable", `DNS lookup failed for "${name}": ${code}`, { cause: thrown });
  }
}

async function resolveHosts(name: string, dns: NameResolver): Promise<string[]> {
  const { host, port } = parseAddress("name", name);
  return (await dns.hosts(host)).map((address) => formatAddress({ host: address, port }));
}

async function resolveServices(name: string, dns: NameResolver): Promise<string[]> {
  const records = await dns.services(name);
  const first = Math.min(...records.map(({ priority }) => priority));
  const chosen = records.filter(({ priority }) => priority === first).slice(0, maxAddresses);
  const found = await Promise.allSettled(chosen.map((record) => dns.targets(record.name)));
  // A target that no longer resolves is skipped, so that the remaining workers are still found.
  return found.flatMap((part, index) =>
    part.status === "fulfilled" ? part.value.map((host) => formatAddress({ host, port: chosen[index]!.port })) : [],
  );
}

function checkName(name: string): void {
  if (typeof name !== "string" || name === "")
    throw invalid("name", "must be a non-empty DNS name, such as workers.internal:9090");
  if (/[\s/@]/.test(name))
    throw invalid("name", `must be NAME:PORT or an SRV name, without whitespace, "/" or "@"; got "${name}"`);
  if (name.includes(":")) parseAddress("name", name);
}

/** Places peers either on loopback behind TCP proxies or in separate network namespaces. */

import { freeAddresses } from "../../support/free-port.ts";
import type { WorkerOptions } from "../cluster/support/cluster.ts";
import { TcpProxy } from "../cluster/support/tcp-proxy.ts";
import { serverHost, VirtualNetwork } from "../cluster/support/virtual-network.ts";

export interface Topology extends AsyncDisposable {
  /** The local proxy for each peer, by advertised address. */
  readonly proxies: ReadonlyMap<string, TcpProxy>;
  readonly network: VirtualNetwork | undefined;
  /** Translates a peer's address to one that the test process can reach. */
  localAddress(address: string): string;
  /** Returns the options for starting a peer. */
  options(address: string): Pick<WorkerOptions, "listen" | "wrapper" | "flags">;
  /** Translates a local server's URL to one that the peers can reach. */
  urlForPeers(url: string): string;
}

export async function openProxyTopology(size: number): Promise<Topology> {
  const all = await Promise.all((await freeAddresses(size)).map((target) => TcpProxy.open(target)));
  const proxies = new Map(all.map((proxy) => [proxy.address, proxy]));
  return {
    proxies,
    network: undefined,
    localAddress: (address) => address,
    options: (address) => ({ listen: proxies.get(address)!.target, flags: [] }),
    urlForPeers: (url) => url,
    async [Symbol.asyncDispose]() {
      await Promise.all(all.map((proxy) => proxy.close()));
    },
  };
}

const [rpcPort, metricsPort] = [9090, 9091];

/** `urls` lists the local servers that the peers need to reach. */
export async function openMachineTopology(size: number, urls: readonly string[]): Promise<Topology> {
  const localServers = urls.flatMap(hostOf);
  const network = await VirtualNetwork.open(size, { hostPorts: [rpcPort, metricsPort], localServers });
  const hosts = new Map(network.hosts.map((host) => [`${host}:${rpcPort}`, host]));
  return {
    proxies: new Map([...hosts.keys()].map((address) => [address, network.proxyFor(address)])),
    network,
    localAddress: (address) => network.proxyFor(address).address,
    options: (address) => {
      const host = hosts.get(address)!;
      return { listen: address, wrapper: network.on(host), flags: ["--metrics", `${host}:${metricsPort}`] };
    },
    urlForPeers: (url) =>
      hostOf(url).reduce((text, host) => {
        const forwarded = `${serverHost}:${host.split(":")[1]}`;
        return text.replace(host, forwarded).replace(encodeURIComponent(host), encodeURIComponent(forwarded));
      }, url),
    [Symbol.asyncDispose]: () => network[Symbol.asyncDispose](),
  };
}

/** Returns a server's `HOST:PORT`, or nothing for a file. An S3 URL has it in the `endpoint` parameter. */
function hostOf(url: string): string[] {
  const { host, searchParams } = new URL(url);
  const endpoint = searchParams.get("endpoint");
  if (endpoint) return hostOf(endpoint);
  return /:\d+$/.test(host) ? [host] : [];
}

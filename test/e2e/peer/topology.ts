/** Places peers either on loopback behind TCP proxies or in separate network namespaces. */

import { freeAddresses } from "../../support/free-port.ts";
import type { WorkerOptions } from "../cluster/support/cluster.ts";
import { TcpProxy } from "../cluster/support/tcp-proxy.ts";
import { servers, VirtualNetwork } from "../cluster/support/virtual-network.ts";

export interface Topology extends AsyncDisposable {
  /** The local proxy for each peer, by advertised address. */
  readonly wires: ReadonlyMap<string, TcpProxy>;
  readonly machines: VirtualNetwork | undefined;
  /** Translates a peer's address to one that the test process can reach. */
  reach(address: string): string;
  /** Returns the options for starting a peer. */
  options(address: string): Pick<WorkerOptions, "listen" | "by" | "flags">;
  /** Translates a local server's URL to one that the peers can reach. */
  inside(url: string): string;
}

export async function openProxyTopology(size: number): Promise<Topology> {
  const all = await Promise.all((await freeAddresses(size)).map((behind) => TcpProxy.open(behind)));
  const wires = new Map(all.map((wire) => [wire.address, wire]));
  return {
    wires,
    machines: undefined,
    reach: (address) => address,
    options: (address) => ({ listen: wires.get(address)!.target, flags: [] }),
    inside: (url) => url,
    async [Symbol.asyncDispose]() {
      await Promise.all(all.map((wire) => wire.close()));
    },
  };
}

const [rpcPort, metricsPort] = [9090, 9091];

/** `urls` lists the local servers that the peers need to reach. */
export async function openMachineTopology(size: number, urls: readonly string[]): Promise<Topology> {
  const served = urls.flatMap(hostOf);
  const machines = await VirtualNetwork.open(size, { reached: [rpcPort, metricsPort], served });
  const hosts = new Map(machines.hosts.map((host) => [`${host}:${rpcPort}`, host]));
  return {
    wires: new Map([...hosts.keys()].map((address) => [address, machines.wire(address)])),
    machines,
    reach: (address) => machines.wire(address).address,
    options: (address) => {
      const host = hosts.get(address)!;
      return { listen: address, by: machines.on(host), flags: ["--metrics", `${host}:${metricsPort}`] };
    },
    inside: (url) =>
      hostOf(url).reduce((text, host) => {
        const there = `${servers}:${host.split(":")[1]}`;
        return text.replace(host, there).replace(encodeURIComponent(host), encodeURIComponent(there));
      }, url),
    [Symbol.asyncDispose]: () => machines[Symbol.asyncDispose](),
  };
}

/** Returns a server's `HOST:PORT`, or nothing for a file. An S3 URL has it in the `endpoint` parameter. */
function hostOf(url: string): string[] {
  const { host, searchParams } = new URL(url);
  const endpoint = searchParams.get("endpoint");
  if (endpoint) return hostOf(endpoint);
  return /:\d+$/.test(host) ? [host] : [];
}

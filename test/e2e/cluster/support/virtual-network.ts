/**
 * Simulates hosts with network namespaces on a private bridge. A user namespace makes root unnecessary and leaves the
 * real network untouched. Lost packets are dropped silently at the receiver, without needing netem or nftables.
 */
import { spawnSync } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { findProgram } from "../../../../scripts/install/debs.ts";
import { type Child, run, start } from "../../../support/process.ts";
import { requireTool } from "../../../support/tools.ts";
import type { ForwardingRule } from "./socket-forwarder.ts";
import { TcpProxy } from "./tcp-proxy.ts";

/** Debian and Ubuntu packages for `ip`, `tc` and their less common libraries. */
export const networkDebs: readonly string[] = [
  ...["iproute2", "libbpf1", "libbsd0", "libcap2", "libelf1", "libmd0", "libmnl0", "libxtables12"],
];

export function findNetworkTools(): ReturnType<typeof findProgram> {
  const folder = join(import.meta.dirname, "../../../../tools/network");
  return findProgram(folder, "tc") && findProgram(folder, "ip");
}

/** False if the system forbids creating namespaces, as most containers do. */
export const canIsolate: boolean = process.platform === "linux" && spawnSync("unshare", ["-rn", "true"]).status === 0;

const subnet = "10.9.0";
/** The test machine has two addresses in the network: one for its clients and one for its servers. */
const clientHost = `${subnet}.254`;
export const serverHost = `${subnet}.253`;
/** How often a namespace checks that its test is still alive. */
const parentPollSeconds = 5;

export class VirtualNetwork implements AsyncDisposable {
  /** The IP address of each host. */
  readonly hosts: readonly string[];
  readonly #folder: string;
  readonly #hub: Child;
  readonly #children: Map<string, Child> = new Map();
  readonly #proxies: Map<string, TcpProxy> = new Map();

  private constructor(hosts: readonly string[], folder: string, hub: Child) {
    this.hosts = hosts;
    this.#folder = folder;
    this.#hub = hub;
  }

  /**
   * `hostPorts` lists the ports to expose from every host. `localServers` lists local `HOST:PORT` addresses to expose
   * to the hosts.
   */
  static async open(
    count: number,
    { hostPorts, localServers }: { readonly hostPorts: readonly number[]; readonly localServers: readonly string[] },
  ): Promise<VirtualNetwork> {
    const folder = await mkdtemp(join(tmpdir(), "agentmatic-net-"));
    const bridge = ["ip link set lo up", "ip link add br0 type bridge", "ip link set br0 up"];
    const names = [clientHost, serverHost].map((host) => `ip addr add ${host}/24 dev br0`);
    const hub = await openNamespace(["unshare", "-rn"], [...bridge, ...names]);
    const network = new VirtualNetwork(
      Array.from({ length: count }, (_, at) => `${subnet}.${at + 1}`),
      folder,
      hub,
    );
    await Promise.all(network.hosts.map((host) => network.#add(host)));
    await network.#startForwarder(
      network.hosts.flatMap((host) => hostPorts.map((port) => `${host}:${port}`)),
      localServers,
    );
    return network;
  }

  /** Returns the command prefix that runs a program on `host`. */
  on(host: string): readonly string[] {
    return nsenterCommand(this.#children.get(host)!);
  }

  /** Returns the local proxy for a host's address. */
  proxyFor(address: string): TcpProxy {
    return this.#proxies.get(address)!;
  }

  /** Drops a share (0 to 1) of the packets sent from `from` to `to`. At least one must be a simulated host. */
  async dropPackets(from: string, to: string, share: number): Promise<void> {
    const [machine, other, direction] = this.#children.has(to) ? [to, from, "ingress"] : [from, to, "egress"];
    const selector = `dev eth0 ${direction} pref ${other.split(".")[3]}`;
    const filter = `protocol ip bpf da bytecode '${buildDropFilter(other, direction, share)}'`;
    // Deleting a filter that does not exist is not an error here.
    const command =
      share > 0 ? `tc filter replace ${selector} handle 1 ${filter}` : `tc filter del ${selector} || true`;
    await shell(this.on(machine), [command]);
  }

  /** Limits a host's outbound rate in bits per second. 0 removes the limit. */
  async limitRate(host: string, bits: number): Promise<void> {
    const selector = "dev eth0 root";
    const shape = `tc qdisc replace ${selector} tbf rate ${bits}bit burst 3000 latency 1s`;
    await shell(this.on(host), [bits > 0 ? shape : `tc qdisc del ${selector} || true`]);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#proxies.values()].map((proxy) => proxy.close()));
    await Promise.all([...this.#children.values(), this.#hub].map((child) => child.kill()));
    await rm(this.#folder, { recursive: true, force: true });
  }

  async #add(host: string): Promise<void> {
    const inHub = nsenterCommand(this.#hub);
    const child = await openNamespace([...inHub, "unshare", "-n"], ["ip link set lo up"]);
    this.#children.set(host, child);
    const name = `m${host.split(".")[3]}`;
    const link = `ip link add name ${name} type veth peer name eth0 netns ${child.pid}`;
    await shell(inHub, [link, `ip link set ${name} master br0 up`]);
    await shell(this.on(host), [
      `ip addr add ${host}/24 dev eth0`,
      "ip link set eth0 up",
      "tc qdisc add dev eth0 clsact",
    ]);
  }

  /** Forwards through Unix sockets, which are reachable from both sides of a network namespace. */
  async #startForwarder(hostAddresses: readonly string[], localServers: readonly string[]): Promise<void> {
    const socketOf = (address: string) => join(this.#folder, address);
    const rules: ForwardingRule[] = [
      ...hostAddresses.map((address) => ({ listen: socketOf(address), target: address })),
      ...localServers.map((address) => ({
        listen: `${serverHost}:${address.split(":")[1]}`,
        target: socketOf(address),
      })),
    ];
    const file = join(import.meta.dirname, "socket-forwarder.ts");
    const [program = "", ...args] = [...nsenterCommand(this.#hub), process.execPath, file, JSON.stringify(rules)];
    const forwarder = await start(program, args, { env: { NODE_NO_WARNINGS: "1" } });
    this.#children.set("gates", forwarder);
    await forwarder.line(/^open$/, { timeoutMs: 60_000 });
    for (const address of hostAddresses) this.#proxies.set(address, await TcpProxy.open(socketOf(address)));
    for (const address of localServers) this.#proxies.set(address, await TcpProxy.open(address, socketOf(address)));
  }
}

function nsenterCommand({ pid }: Child): readonly string[] {
  return ["nsenter", "-t", String(pid), "-U", "--preserve-credentials", "-n"];
}

/** Starts a process that keeps a namespace alive. */
async function openNamespace(prefix: readonly string[], commands: readonly string[]): Promise<Child> {
  const [program = "", ...args] = [
    ...prefix,
    "sh",
    "-ec",
    script([...commands, "echo up", `while kill -0 ${process.pid}; do sleep ${parentPollSeconds}; done`]),
  ];
  const child = await start(program, args, { env: environment() });
  await child.line(/^up$/);
  return child;
}

async function shell(prefix: readonly string[], commands: readonly string[]): Promise<void> {
  const [program = "", ...args] = [...prefix, "sh", "-ec", script(commands)];
  const { code, output } = await run(program, args, { env: environment() });
  if (code !== 0) throw new Error(`${commands.join("; ")} failed: ${output}`);
}

function script(commands: readonly string[]): string {
  return commands.join("\n");
}

function environment(): Record<string, string> {
  const tools = requireTool("network", findNetworkTools);
  return { ...tools.env, PATH: `${join(tools.path, "..")}:${process.env.PATH}` };
}

/** Builds a classic BPF program that randomly drops an address's packets. See the kernel's networking/filter.rst. */
function buildDropFilter(other: string, direction: string, share: number): string {
  const number = other.split(".").reduce((sum, part) => sum * 256 + Number(part), 0);
  const [randomWord, addressAt] = [0xff_ff_f0_38, direction === "ingress" ? 26 : 30];
  const [pass, drop] = [0xff_ff_ff_ff, 2];
  const chance = Math.min(0xff_ff_ff_ff, Math.round(share * 2 ** 32));
  const program = [
    [0x20, 0, 0, addressAt],
    [0x15, 0, 3, number],
    [0x20, 0, 0, randomWord],
    [0x35, share < 1 ? 1 : 0, 0, chance],
    [0x06, 0, 0, drop],
    [0x06, 0, 0, pass],
  ];
  return [program.length, ...program.map((step) => step.join(" "))].join(",");
}

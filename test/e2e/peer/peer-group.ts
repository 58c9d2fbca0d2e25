/** A `Cluster` of peer processes that coordinate among themselves, with applications as their clients. */
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { ClusterConfig, connectRuns } from "../../../adapters/cluster/mod.ts";
import { createMembershipAdminClient } from "../../../adapters/cluster/peers/membership-admin-client.ts";
import type { Consensus } from "../../../adapters/host/options/peer-options.ts";
import { AgentmaticError } from "../../../src/mod.ts";
import type { Runner } from "../../../src/run/runner-interface.ts";
import { type EtcdCluster, startEtcd } from "../../support/etcd/etcd.ts";
import { until } from "../../support/wait.ts";
import { Cluster, readyz, type StoreKind, type WorkerProcess } from "../cluster/support/cluster.ts";
import type { TcpProxy } from "../cluster/support/tcp-proxy.ts";
import type { VirtualNetwork } from "../cluster/support/virtual-network.ts";
import { openMachineTopology, openProxyTopology, type Topology } from "./topology.ts";

export interface PeerGroupOptions {
  readonly kind: StoreKind;
  readonly consensus: Consensus;
  readonly size: number;
  /** Gives each peer its own network namespace. Defaults to false. */
  readonly isolated?: boolean;
}

/** These are the shortest timeouts that are reliable on a loaded machine. */
export const limits = { leaseMs: 3_000, takeoverMs: 3_000 };
const readyTimeoutMs = 120_000;

export class PeerGroup {
  readonly cluster: Cluster;
  /** Defined only with etcd consensus. */
  readonly etcd: EtcdCluster | undefined;
  readonly #options: PeerGroupOptions;
  readonly #topology: Topology;
  /** Each peer's latest process, by advertised address. */
  readonly #peers: Map<string, WorkerProcess> = new Map();
  readonly #configs: ClusterConfig[] = [];

  private constructor(cluster: Cluster, topology: Topology, options: PeerGroupOptions, etcd: EtcdCluster | undefined) {
    this.cluster = cluster;
    this.etcd = etcd;
    this.#topology = topology;
    this.#options = options;
  }

  /** Resolves once every peer is ready. */
  static async open(options: PeerGroupOptions): Promise<PeerGroup> {
    const cluster = await Cluster.open(options.kind);
    const etcd = options.consensus === "etcd" ? await startEtcd(3) : undefined;
    const urls = [cluster.url, ...(etcd?.endpoints ?? [])];
    const topology = await (options.isolated
      ? openMachineTopology(options.size, urls)
      : openProxyTopology(options.size));
    const group = new PeerGroup(cluster, topology, options, etcd);
    await Promise.all(group.addresses.map((address) => group.start(address)));
    await group.ready();
    return group;
  }

  get addresses(): readonly string[] {
    return [...this.#topology.proxies.keys()];
  }

  /** The proxy in front of each peer. Unless the peers are isolated, they also reach each other through it. */
  get proxies(): ReadonlyMap<string, TcpProxy> {
    return this.#topology.proxies;
  }

  /** Defined only if the peers are isolated. */
  get network(): VirtualNetwork | undefined {
    return this.#topology.network;
  }

  /** Starts a peer, or restarts it with the same data directory. */
  async start(address: string): Promise<WorkerProcess> {
    const { consensus } = this.#options;
    const dataDir = join(this.cluster.folder, address.replace(":", "-"));
    await mkdir(dataDir, { recursive: true });
    const { flags: extraFlags = [], ...workerOptions } = this.#topology.options(address);
    const flags = [...extraFlags, "--peers", this.addresses.join(), "--id", address, "--consensus", consensus];
    flags.push("--takeover-ms", String(limits.takeoverMs));
    if (consensus === "raft") flags.push("--data-dir", dataDir);
    // Isolated peers listen on public addresses, and the test's client has no store to sign with.
    if (this.#options.isolated) flags.push("--allow-unauthenticated");
    if (this.etcd) flags.push("--etcd", this.etcd.endpoints.map((url) => this.#topology.urlForPeers(url)).join());
    const store = this.#topology.urlForPeers(this.cluster.url);
    const worker = await this.cluster.startWorker({ ...workerOptions, store, leaseMs: limits.leaseMs, flags });
    this.#peers.set(address, { ...worker, metrics: this.#topology.localAddress(worker.metrics) });
    return this.peer(address);
  }

  peer(address: string): WorkerProcess {
    return this.#peers.get(address)!;
  }

  async ready(): Promise<void> {
    for (const worker of this.#peers.values()) {
      // An idle connection may close just as it is reused.
      const isReady = async () => (await readyz(worker).catch(() => 0)) === 200;
      const what = `peer ${worker.address} to be ready`;
      await until(isReady, { what, timeoutMs: readyTimeoutMs, everyMs: 100 }).catch(async (thrown: Error) => {
        thrown.message += `: ${await (await fetch(`http://${worker.metrics}/readyz`)).text()}`;
        throw thrown;
      });
    }
  }

  /** Resolves once every peer can place runs on every other one. */
  async waitUntilConnected(): Promise<void> {
    for (const address of this.addresses) {
      await using runs = connectRuns(this.#topology.localAddress(address));
      const seesAllPeers = async () => {
        const { workers } = await runs.workers();
        return workers.filter(({ healthy, permits }) => healthy && permits > 0).length === this.addresses.length;
      };
      await until(seesAllPeers, {
        what: `peer ${address} to reach the others`,
        timeoutMs: readyTimeoutMs,
        everyMs: 100,
      });
    }
  }

  /** Creates an independent client of the peers. */
  application(): Runner {
    const { consensus } = this.#options;
    const config = new ClusterConfig({ topology: "p2p", peers: this.#localAddresses, consensus });
    this.#configs.push(config);
    return config.runner({ saver: this.cluster.openStore(), graph: { name: "", version: "" } });
  }

  /** Returns the Raft leader's address, or the first peer's with other consensus backends. */
  async leader(): Promise<string> {
    if (this.#options.consensus !== "raft") return this.addresses[0]!;
    const peers = createMembershipAdminClient(this.#localAddresses);
    const find = async () => {
      const members = await peers.members().catch((thrown: unknown) => {
        if (AgentmaticError.is(thrown, "Unavailable")) return [];
        throw thrown;
      });
      return members.find(({ role }) => role === "leader")?.address;
    };
    const leader = await until(find, { what: "a leader", timeoutMs: readyTimeoutMs, everyMs: 50 });
    await peers.close();
    return leader;
  }

  get #localAddresses(): readonly string[] {
    return this.addresses.map((address) => this.#topology.localAddress(address));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#configs.map((config) => config.close()));
    await this.cluster.close();
    await this.#topology[Symbol.asyncDispose]();
    await this.etcd?.[Symbol.asyncDispose]();
  }
}

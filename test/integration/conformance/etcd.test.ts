// Runs the ownership cases on a single etcd server, and on a cluster of three with one member down.
import { afterAll, beforeAll, describe, test } from "vitest";
import { openEtcdOwnership } from "../../../adapters/etcd/mod.ts";
import type { Ownership } from "../../../src/run/peer-ownership-interface.ts";
import { type EtcdCluster, startEtcd } from "../../support/etcd/etcd.ts";
import { until } from "../../support/wait.ts";
import { type OwnershipGroup, ownershipCases, type PeerName } from "./ownership-cases.ts";

/** A busy machine can stall a process for a second or two. */
const leaseMs = 5_000;
const caseTimeoutMs = 120_000;
const detectionTimeoutMs = 60_000;

let groups = 0;

/** Each group has its own cluster name, so that groups can share one etcd. */
class Group implements OwnershipGroup, AsyncDisposable {
  readonly #endpoints: readonly string[];
  readonly #cluster: string = `group-${groups++}`;
  readonly #peers: Map<PeerName, Ownership & AsyncDisposable> = new Map();

  constructor({ endpoints }: EtcdCluster) {
    this.#endpoints = endpoints;
  }

  async open(peer: PeerName): Promise<Ownership> {
    const ownership = openEtcdOwnership({ endpoints: this.#endpoints, cluster: this.#cluster, peer, leaseMs });
    this.#peers.set(peer, ownership);
    return ownership;
  }

  async kill(peer: PeerName): Promise<void> {
    await this.#peers.get(peer)?.[Symbol.asyncDispose]();
  }

  async until(condition: () => boolean, what: string): Promise<void> {
    await until(condition, { what, timeoutMs: detectionTimeoutMs });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const peer of this.#peers.keys()) await this.kill(peer);
  }
}

describe.concurrent.each([
  ["one server", 1, 0],
  ["three servers, one of them killed", 3, 1],
] as const)("%s", (_, size, killed) => {
  let etcd: EtcdCluster;

  beforeAll(async () => {
    etcd = await startEtcd(size);
    for (const server of etcd.servers.slice(0, killed)) await server.kill();
  }, caseTimeoutMs);

  afterAll(async () => {
    await etcd?.[Symbol.asyncDispose]();
  });

  test.concurrent.each(ownershipCases.map((testCase) => [testCase.name, testCase] as const))(
    "%s",
    async (_name, testCase) => {
      await using group = new Group(etcd);
      await testCase.run(group);
    },
    caseTimeoutMs,
  );
});

// Runs the ownership cases on the built-in Raft backend, in virtual time.
import { expect, test } from "vitest";
import { sleep } from "../../../src/ports.ts";
import type { Ownership } from "../../../src/run/peer-ownership-interface.ts";
import { Cluster } from "../../unit/cluster/peer/simulated-cluster.ts";
import { type OwnershipGroup, ownershipCases, type PeerName, peerNames } from "./ownership-cases.ts";

class Group implements OwnershipGroup {
  readonly cluster: Cluster = new Cluster(peerNames.length);

  async open(peer: PeerName): Promise<Ownership> {
    return (await this.cluster.start(this.#addressOf(peer))).peer.ownership;
  }

  async kill(peer: PeerName): Promise<void> {
    this.cluster.kill(this.cluster.processes.get(this.#addressOf(peer))!);
  }

  async until(condition: () => boolean, what: string): Promise<void> {
    const { clock, timers } = this.cluster.ports;
    const untilMs = clock.monotonicMs() + 60_000;
    while (!condition()) {
      expect(clock.monotonicMs(), what).toBeLessThan(untilMs);
      await sleep(timers, 50);
    }
  }

  #addressOf(peer: PeerName): string {
    return this.cluster.addresses[peerNames.indexOf(peer)]!;
  }
}

test.each(ownershipCases.map((testCase) => [testCase.name, testCase] as const))("%s", async (_name, testCase) => {
  const group = new Group();
  await group.cluster.settle(testCase.run(group), 300_000);
});

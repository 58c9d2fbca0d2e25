/**
 * Subjects peers to random crashes, pauses, partitions and torn writes in virtual time, then heals the cluster and
 * checks that everything it acknowledged still holds.
 */
import { expect, it } from "vitest";
import type { PeerMember } from "../../../../src/cluster/peer/admin-api-types.ts";
import { encodeState } from "../../../../src/cluster/peer/state/snapshot-codec.ts";
import { sleep } from "../../../../src/ports.ts";
import { isLong, replayable } from "../../../support/seed.ts";
import { Cluster, type Process } from "./simulated-cluster.ts";

const histories = isLong ? 60 : 4;
const steps = 40;
const maxStepMs = 800;
const changeTimeoutMs = 12_000;
/** Small limits force frequent segment rotation and compaction. */
const sizes = { segmentBytes: 1_500, snapshotBytes: 1_000 };

class FaultHistory {
  readonly cluster: Cluster;
  readonly #random: () => number;
  /** The runs that a peer has acknowledged. */
  readonly #admitted: Set<string> = new Set();
  readonly #finished: Set<string> = new Set();
  /** The assignment that each epoch was issued for. An epoch must never have two. */
  readonly #epochs: Map<number, string> = new Map();
  readonly #violations: string[] = [];
  #runs = 0;
  /** The peer that lost its data and is rejoining as a new member. */
  #replaced: { readonly address: string; readonly back: Promise<void> } | undefined;

  constructor(random: () => number) {
    this.#random = random;
    this.cluster = new Cluster(random() < 0.5 ? 3 : 5, Math.floor(random() * 2 ** 31), sizes);
  }

  async run(): Promise<void> {
    const { cluster } = this;
    await cluster.startAll();
    for (let step = 0; step < steps; step++) {
      for (let count = this.#pick(6); count > 0; count--) this.#propose();
      if (this.#random() < 0.5) await this.#injectFault();
      await cluster.ports.advance(this.#random() * maxStepMs);
    }
    await this.#heal();
    this.#check();
  }

  #pick(below: number): number {
    return Math.floor(this.#random() * below);
  }

  #propose(): void {
    const process = this.cluster.living[this.#pick(this.cluster.living.length)];
    if (!process) return;
    const runId = this.#random() < 0.6 ? `run-${++this.#runs}` : `run-${1 + this.#pick(this.#runs + 1)}`;
    if (this.#finished.has(runId)) return;
    if (this.#random() < 0.5) {
      process.peer.ownership.admit(runId).then(
        () => this.#admitted.add(runId),
        () => {},
      );
      return;
    }
    const proposal = { runId, attempt: 1 + this.#pick(3), ...process.ids };
    process.peer.ownership.assign(proposal).then(
      (assignment) => {
        this.#admitted.add(runId);
        const { epoch, workerId } = assignment;
        const description = `attempt ${assignment.attempt} of ${runId} on ${workerId}`;
        const before = this.#epochs.get(epoch) ?? description;
        if (before !== description)
          this.#violations.push(`epoch ${epoch} was issued for both ${before} and ${description}`);
        this.#epochs.set(epoch, description);
        if (this.#random() < 0.2) this.#finish(process, runId);
      },
      () => {},
    );
  }

  #finish(process: Process, runId: string): void {
    this.#finished.add(runId);
    process.peer.ownership.finish(runId);
  }

  async #injectFault(): Promise<void> {
    const { cluster } = this;
    const { addresses } = cluster;
    const address = addresses[this.#pick(addresses.length)]!;
    const process = cluster.processes.get(address);
    if (address === this.#replaced?.address) return;
    if (!process) {
      void cluster.enter(await cluster.start(address)).catch(() => {});
      return;
    }
    const disk = cluster.disks.get(address)!;
    const faults: readonly (() => void)[] = [
      () => cluster.kill(process),
      () => {
        process.timers.state = "frozen";
      },
      () => process.timers.thaw(),
      () => cluster.partition(address, addresses[this.#pick(addresses.length)]!),
      () => cluster.heal(),
      () => void process.peer.transfer(addresses[this.#pick(addresses.length)]!).catch(() => {}),
      () => {
        this.#replaced ??= { address, back: this.#replace(process) };
      },
      () => {
        disk.crash = { at: disk.operations.length + 1 + this.#pick(5), part: this.#random() };
      },
    ];
    faults[this.#pick(faults.length)]!();
  }

  async #replace(process: Process): Promise<void> {
    const { cluster } = this;
    const { address } = process;
    cluster.kill(process);
    cluster.disks.delete(address);
    const known = [process, ...cluster.living].flatMap(({ peer }) => [...peer.state.members.values()]);
    const id = Math.max(0, ...known.filter((member) => member.address === address).map((member) => member.id));
    const isNew = (member: PeerMember) => member.address === address && member.id > id;
    for (let isBack = false; !isBack; ) {
      await sleep(cluster.ports.timers, maxStepMs);
      const { peer } = cluster.living[this.#pick(cluster.living.length)] ?? {};
      if (!peer) continue;
      try {
        const members = await peer.members();
        isBack = members.some(isNew);
        const isStillMember = members.some((member) => member.address === address && !isNew(member));
        const change = isStillMember ? peer.remove(address) : isBack ? undefined : peer.add(address);
        // The peer may crash before it responds.
        await Promise.race([change, sleep(cluster.ports.timers, changeTimeoutMs)]);
      } catch {
        // There is no quorum, or another peer made the change. The next iteration checks again.
      }
    }
    await cluster.start(address);
    // Wait for its promotion before wiping another peer, because two of three disks would be a majority.
    const hasVote = async () => {
      const memberLists = await Promise.all(cluster.living.map(({ peer }) => peer.members().catch(() => [])));
      return memberLists.flat().some((member) => isNew(member) && member.role !== "learner");
    };
    while (!(await hasVote())) await sleep(cluster.ports.timers, maxStepMs);
    this.#replaced = undefined;
  }

  /** Restarts every peer, removes all faults, and waits for the logs to converge. */
  async #heal(): Promise<void> {
    const { cluster } = this;
    cluster.heal();
    for (const address of cluster.addresses) {
      if (address === this.#replaced?.address) continue;
      const process = cluster.processes.get(address);
      if (process && !cluster.disks.get(address)!.isOff) process.timers.thaw();
      else if (process) cluster.kill(process);
      cluster.disks.get(address)!.crash = undefined;
      if (!cluster.processes.has(address)) await cluster.start(address);
    }
    if (this.#replaced) await cluster.settle(this.#replaced.back, 120_000);
    const enterWithRetry = async (process: Process): Promise<void> => {
      const enter = () =>
        cluster.enter(process).then(
          () => true,
          () => false,
        );
      while (!(await enter())) await sleep(cluster.ports.timers, maxStepMs);
    };
    await cluster.settle(Promise.all(cluster.living.map(enterWithRetry)), 120_000);
    const applied = () => new Set(cluster.living.map(({ peer }) => peer.status.applied));
    expect(await cluster.until(() => applied().size === 1, 30_000), "all peers converge").toBe(true);
  }

  #check(): void {
    const states = this.cluster.living.map(({ peer }) => peer.state);
    expect(states).toHaveLength(this.cluster.addresses.length);
    for (const state of states) expect(encodeState(state)).toEqual(encodeState(states[0]!));
    const missing = [...this.#admitted].filter((runId) => !states[0]!.runs.has(runId) && !this.#finished.has(runId));
    expect([...missing, ...this.#violations]).toEqual([]);
    expect(this.#admitted.size).toBeGreaterThan(0);
    for (const [runId, { coordinator }] of states[0]!.runs) expect(coordinator, runId).toBeDefined();
  }
}

it(`peers keep all acknowledged state in ${histories} random fault histories`, { timeout: 600_000 }, async () => {
  for (let history = 0; history < histories; history++) await replayable((random) => new FaultHistory(random).run());
});

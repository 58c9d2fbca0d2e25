/** Runs peers in one process and in virtual time. Processes crash or pause and connections drop, but disks persist. */

import { resolveTiming } from "../../../../src/cluster/peer/failure-detection-timeouts.ts";
import { defaultLogSizes, type LogSizes } from "../../../../src/cluster/peer/log/disk-log.ts";
import { parseInitialCluster } from "../../../../src/cluster/peer/membership/bootstrap.ts";
import { Peer } from "../../../../src/cluster/peer/peer.ts";
import type { PeerDialer, PeerFrame } from "../../../../src/cluster/peer/peer-protocol-types.ts";
import { AgentmaticError, invalid } from "../../../../src/errors.ts";
import { type Ports, sleep, type Timers } from "../../../../src/ports.ts";
import type { OwnershipListener, PeerProcess } from "../../../../src/run/peer-ownership-interface.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { raceAbort } from "../../../../src/util/concurrency/race-abort.ts";
import { TestDisk } from "./simulated-disk.ts";
import { type SimulatedPorts, simulatedPorts } from "./simulated-ports.ts";

/** The longest network delay of a frame. */
const maxDelayMs = 10;

interface Connection {
  readonly from: string;
  readonly to: string;
  readonly cut: AbortController;
}

export class Process implements OwnershipListener {
  readonly address: string;
  readonly peer: Peer;
  readonly ids: PeerProcess;
  readonly taken: string[] = [];
  readonly lost: PeerProcess[] = [];
  readonly timers: StoppableTimers;

  constructor(address: string, peer: Peer, timers: StoppableTimers, ids: PeerProcess) {
    this.address = address;
    this.peer = peer;
    this.timers = timers;
    this.ids = ids;
  }

  take(runIds: readonly string[]): void {
    this.taken.push(...runIds);
  }

  departed(process: PeerProcess): void {
    this.lost.push(process);
  }
}

/** Timers that never fire after their process is killed, and are deferred while it is frozen. */
class StoppableTimers implements Timers {
  readonly #timers: Timers;
  state: "running" | "frozen" | "ended" = "running";
  #deferred: (() => void)[] = [];

  constructor(timers: Timers) {
    this.#timers = timers;
  }

  after(delayMs: number, run: () => void): () => void {
    let isCancelled = false;
    const fire = () => {
      if (isCancelled || this.state === "ended") return;
      if (this.state === "frozen") this.#deferred.push(fire);
      else run();
    };
    const cancel = this.#timers.after(delayMs, fire);
    return () => {
      isCancelled = true;
      cancel();
    };
  }

  thaw(): void {
    this.state = "running";
    for (const fire of this.#deferred.splice(0)) fire();
  }
}

export class Cluster {
  readonly ports: SimulatedPorts;
  readonly addresses: readonly string[];
  readonly store: MemorySaver;
  readonly disks: Map<string, TestDisk> = new Map();
  readonly processes: Map<string, Process> = new Map();
  /** Addresses that resolve to the wrong peer, as with a stale DNS record. */
  readonly misrouted: Map<string, string> = new Map();
  readonly #connections: Set<Connection> = new Set();
  readonly #partitions: Set<string> = new Set();
  readonly #sizes: LogSizes;
  #started = 0;

  constructor(size: number, seed: number = 1, sizes: LogSizes = defaultLogSizes) {
    this.#sizes = sizes;
    this.ports = simulatedPorts(seed);
    this.store = new MemorySaver();
    this.addresses = Array.from({ length: size }, (_, index) => `peer-${index + 1}:9090`);
  }

  async start(
    address: string,
    list: readonly string[] = this.addresses,
    { zone = "", newCluster = false }: { readonly zone?: string; readonly newCluster?: boolean } = {},
  ): Promise<Process> {
    const disk = this.disks.get(address) ?? new TestDisk();
    this.disks.set(address, disk);
    const timers = new StoppableTimers(this.ports.timers);
    const ports: Ports = { ...this.ports, timers };
    const peer = await Peer.open({
      address,
      initialCluster: parseInitialCluster(list),
      zone,
      region: "here",
      folder: disk.open(),
      timing: resolveTiming(),
      sizes: this.#sizes,
      dial: this.#dialer(address),
      documents: this.store,
      newCluster,
      ports,
      load: () => ({ active: 0, slots: 4, queued: 0 }),
    });
    const number = ++this.#started;
    const process = new Process(address, peer, timers, {
      coordinatorId: `coordinator-${number}`,
      workerId: `worker-${number}`,
    });
    this.processes.set(address, process);
    return process;
  }

  /** Starts all peers and registers their processes with the cluster. */
  async startAll(): Promise<readonly Process[]> {
    const processes = await Promise.all(this.addresses.map((address) => this.start(address)));
    await this.settle(Promise.all(processes.map((process) => this.enter(process))));
    return processes;
  }

  async enter(process: Process): Promise<void> {
    await process.peer.ownership.enter(process.ids, process);
  }

  settle<T>(promise: Promise<T>, limitMs = 60_000): Promise<T> {
    return this.ports.settle(promise, { limitMs });
  }

  /** Advances virtual time until the condition holds. Returns false if that takes longer than `limitMs`. */
  async until(condition: () => boolean, limitMs = 20_000): Promise<boolean> {
    for (let passedMs = 0; passedMs < limitMs; passedMs += 20) {
      if (condition()) return true;
      await this.ports.advance(20);
    }
    return condition();
  }

  get leader(): Process | undefined {
    return this.living.find(({ peer }) => peer.status.role === "leader");
  }

  get living(): readonly Process[] {
    return [...this.processes.values()].filter(({ timers }) => timers.state === "running");
  }

  get followers(): readonly Process[] {
    return this.living.filter((process) => process !== this.leader);
  }

  /** Simulates `kill -9`: the disk keeps what was durable, and connections drop immediately. */
  kill({ address, timers }: Process): void {
    timers.state = "ended";
    this.processes.delete(address);
    this.disks.get(address)!.stop();
    this.#disconnect((connection) => connection.from === address || connection.to === address);
  }

  /** Drops packets between two peers. Their connections fail after a simulated ping timeout. */
  partition(a: string, b: string): void {
    this.dropPackets(a, b);
    this.dropPackets(b, a);
  }

  /** Drops packets in one direction only. */
  dropPackets(from: string, to: string): void {
    this.#partitions.add(`${from} ${to}`);
    this.ports.timers.after(3000, () => this.#disconnect(({ from, to }) => this.#partitions.has(`${from} ${to}`)));
  }

  heal(): void {
    this.#partitions.clear();
  }

  #disconnect(matches: (connection: Connection) => boolean): void {
    // Each connection notices the failure at a different time.
    for (const connection of this.#connections)
      if (matches(connection)) this.ports.timers.after(this.#delayMs(), () => connection.cut.abort());
  }

  #dialer(from: string): PeerDialer {
    return (to) => {
      if (!to.includes(":")) throw invalid("address", `"${to}" has no port`);
      const reach = () => {
        const process = this.processes.get(this.misrouted.get(to) ?? to);
        if (process?.timers.state === "running" && !this.#partitions.has(`${from} ${to}`)) return process.peer;
        throw new AgentmaticError("Unavailable", `${to} is unreachable`);
      };
      const cluster = this;
      return {
        meet: async (introduction, signal) => await raceAbort(signal!, reach().meet(introduction)),
        async *exchange(frames, signal) {
          const peer = reach();
          const connection: Connection = { from, to, cut: new AbortController() };
          cluster.#connections.add(connection);
          const ends = AbortSignal.any([signal, connection.cut.signal]);
          const arriving = cluster.#transmit(frames, from, to);
          try {
            yield* untilAborted(peer.exchange(untilAborted(arriving, ends)), ends);
          } catch (thrown) {
            if (!signal.aborted) throw thrown;
          } finally {
            connection.cut.abort();
            cluster.#connections.delete(connection);
          }
        },
        members: async () => await reach().members(),
        add: async (address, signal) => await reach().add(address, signal),
        remove: async (address, options, signal) => await reach().remove(address, options, signal),
        transfer: async (address, signal) => await reach().transfer(address, signal),
        disconnect: () => {},
      };
    };
  }

  /** Delays each frame, and drops it during a partition or pause. */
  async *#transmit(frames: AsyncIterable<PeerFrame>, from: string, to: string): AsyncGenerator<PeerFrame> {
    for await (const frame of frames) {
      await sleep(this.ports.timers, this.#delayMs());
      if (!this.#isBlocked(from, to)) yield frame;
    }
  }

  #delayMs(): number {
    return this.ports.random.next() * maxDelayMs;
  }

  #isBlocked(from: string, to: string): boolean {
    const states = [from, to].map((address) => this.processes.get(address)?.timers.state);
    return this.#partitions.has(`${from} ${to}`) || states.includes("frozen");
  }
}

/** Fails the stream on abort like a dropped connection, without waiting for a pending read. */
function untilAborted<Value>(source: AsyncIterable<Value>, signal: AbortSignal): AsyncIterable<Value> {
  return {
    [Symbol.asyncIterator]() {
      const iterator = source[Symbol.asyncIterator]();
      const cut = new Promise<never>((_, reject) => {
        const broken = () => reject(new AgentmaticError("Unavailable", "the connection is broken"));
        if (signal.aborted) broken();
        signal.addEventListener("abort", broken, { once: true });
      });
      cut.catch(() => {});
      return {
        next: () => Promise.race([iterator.next(), cut]),
        return: async () => {
          iterator.return?.().catch(() => {});
          return { done: true, value: undefined };
        },
      };
    },
  };
}

/** Runs peers in one process and in virtual time. Processes crash or pause and connections drop, but disks persist. */
import { MemorySaver } from "../../../src/checkpoint/memory/memory-saver.ts";
import { AgentmaticError, invalid } from "../../../src/errors.ts";
import { defaultLogSizes, type LogSizes } from "../../../src/peer/log/disk-log.ts";
import { parseInitialCluster } from "../../../src/peer/membership/bootstrap.ts";
import { Peer } from "../../../src/peer/peer.ts";
import { resolveTiming } from "../../../src/peer/timeouts.ts";
import type { PeerDialer, PeerFrame } from "../../../src/peer/transport/protocol.ts";
import { type Ports, sleep, type Timers } from "../../../src/ports.ts";
import { raceAbort } from "../../../src/run/lifecycle/abort-signal.ts";
import type { OwnershipListener, PeerProcess } from "../../../src/run/peer-ownership.ts";
import { type VirtualPorts, virtualPorts } from "../../../src/testing/virtual-clock.ts";
import { TestDisk } from "./simulated-disk.ts";

/** The longest network delay of a frame. */
const delayMaxMs = 10;

interface Wire {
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
  #late: (() => void)[] = [];

  constructor(timers: Timers) {
    this.#timers = timers;
  }

  after(delayMs: number, run: () => void): () => void {
    let isCancelled = false;
    const fire = () => {
      if (isCancelled || this.state === "ended") return;
      if (this.state === "frozen") this.#late.push(fire);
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
    for (const fire of this.#late.splice(0)) fire();
  }
}

export class Cluster {
  readonly ports: VirtualPorts;
  readonly addresses: readonly string[];
  readonly store: MemorySaver;
  readonly disks: Map<string, TestDisk> = new Map();
  readonly processes: Map<string, Process> = new Map();
  /** Addresses that resolve to the wrong peer, as with a stale DNS record. */
  readonly mistaken: Map<string, string> = new Map();
  readonly #wires: Set<Wire> = new Set();
  readonly #apart: Set<string> = new Set();
  readonly #sizes: LogSizes;
  #started = 0;

  constructor(size: number, seed: number = 1, sizes: LogSizes = defaultLogSizes) {
    this.#sizes = sizes;
    this.ports = virtualPorts({ seed });
    this.store = new MemorySaver();
    this.addresses = Array.from({ length: size }, (_, at) => `peer-${at + 1}:9090`);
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
  async until(isSo: () => boolean, limitMs = 20_000): Promise<boolean> {
    for (let passedMs = 0; passedMs < limitMs; passedMs += 20) {
      if (isSo()) return true;
      await this.ports.advance(20);
    }
    return isSo();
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
    this.#break((wire) => wire.from === address || wire.to === address);
  }

  /** Drops packets between two peers. Their connections fail after a simulated ping timeout. */
  part(one: string, other: string): void {
    this.mute(one, other);
    this.mute(other, one);
  }

  /** Drops packets in one direction only. */
  mute(from: string, to: string): void {
    this.#apart.add(`${from} ${to}`);
    this.ports.timers.after(3000, () => this.#break(({ from, to }) => this.#apart.has(`${from} ${to}`)));
  }

  join(): void {
    this.#apart.clear();
  }

  #break(isMeant: (wire: Wire) => boolean): void {
    // Each connection notices the failure at a different time.
    for (const wire of this.#wires) if (isMeant(wire)) this.ports.timers.after(this.#delayMs(), () => wire.cut.abort());
  }

  #dialer(from: string): PeerDialer {
    return (to) => {
      if (!to.includes(":")) throw invalid("address", `"${to}" has no port`);
      const reach = () => {
        const process = this.processes.get(this.mistaken.get(to) ?? to);
        if (process?.timers.state === "running" && !this.#apart.has(`${from} ${to}`)) return process.peer;
        throw new AgentmaticError("Unavailable", `${to} is unreachable`);
      };
      const cluster = this;
      return {
        meet: async (introduction, signal) => await raceAbort(signal!, reach().meet(introduction)),
        async *exchange(frames, signal) {
          const peer = reach();
          const wire: Wire = { from, to, cut: new AbortController() };
          cluster.#wires.add(wire);
          const ends = AbortSignal.any([signal, wire.cut.signal]);
          const arriving = cluster.#carried(frames, from, to);
          try {
            yield* untilCut(peer.exchange(untilCut(arriving, ends)), ends);
          } catch (thrown) {
            if (!signal.aborted) throw thrown;
          } finally {
            wire.cut.abort();
            cluster.#wires.delete(wire);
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
  async *#carried(frames: AsyncIterable<PeerFrame>, from: string, to: string): AsyncGenerator<PeerFrame> {
    for await (const frame of frames) {
      await sleep(this.ports.timers, this.#delayMs());
      if (!this.#isHeld(from, to)) yield frame;
    }
  }

  #delayMs(): number {
    return this.ports.random.next() * delayMaxMs;
  }

  #isHeld(from: string, to: string): boolean {
    const states = [from, to].map((address) => this.processes.get(address)?.timers.state);
    return this.#apart.has(`${from} ${to}`) || states.includes("frozen");
  }
}

/** Fails the stream on abort like a dropped connection, without waiting for a pending read. */
function untilCut<Value>(source: AsyncIterable<Value>, signal: AbortSignal): AsyncIterable<Value> {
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

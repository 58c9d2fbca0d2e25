/** A simulated Raft member: a process that can pause or crash, and a driver that handles each `Ready`. */
import { MemoryLog } from "../../../../src/cluster/raft/log/memory-log.ts";
import { RaftNode } from "../../../../src/cluster/raft/raft-node.ts";
import type {
  ConfState,
  Entry,
  HardState,
  MemberId,
  Message,
  RaftOptions,
  Ready,
  Snapshot,
} from "../../../../src/cluster/raft/types.ts";
import { Disk } from "./disk.ts";
import { decodePayload, encodePayload, type InvariantChecker, type ObservedMember } from "./invariant-checker.ts";
import type { Network } from "./network.ts";
import type { Sim } from "./simulator.ts";
import { type Assignment, type Request, type Result, StateMachine } from "./state-machine.ts";

/** Chosen randomly for each seed. */
export interface DriverSettings {
  readonly tickMs: number;
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  /** The maximum duration of a disk sync. */
  readonly syncMs: number;
  /** Sends appends and heartbeats before the disk has synced. */
  readonly sendsBeforeSync: boolean;
  /** The time to apply the committed entries of one `Ready`. */
  readonly applyMs: number;
  /** The number of entries between snapshots. */
  readonly snapshotEvery: number;
  readonly retainedEntries: number;
  /** Replays missed ticks after a pause. */
  readonly catchesUp: boolean;
  readonly options: Partial<RaftOptions>;
}

/** Simulates background snapshotting, where a snapshot is sometimes unavailable. */
class BusyLog extends MemoryLog {
  readonly #sim: Sim;

  constructor(sim: Sim) {
    super();
    this.#sim = sim;
  }

  override snapshot(): Snapshot | undefined {
    return this.#sim.chance(0.2) ? undefined : super.snapshot();
  }
}

/** The state shared by all members of a cluster. */
export interface SimContext {
  readonly sim: Sim;
  readonly network: Network;
  readonly checker: InvariantChecker;
  readonly settings: DriverSettings;
  /** Entries and snapshots contain only indexes into `requests` and `images`. */
  readonly requests: Request[];
  readonly images: StateMachine[];
  /** Called with each new leader. */
  onElected: (leader: Member) => void;
}

/** The maximum number of callbacks buffered for a paused process. */
const maxDeferred = 2_000;

export class Member implements ObservedMember {
  readonly id: MemberId;
  readonly disk: Disk = new Disk();
  /** Multiplies this member's tick interval. */
  readonly drift: number;
  alive = false;
  /** True if the member lost its disk and can never restart. */
  destroyed = false;
  node!: RaftNode;
  machine: StateMachine = new StateMachine();
  applied = 0;
  confs: ConfState[] = [];
  /** Disk syncs block until this time. */
  stalledUntilMs = 0;
  #log!: MemoryLog;
  #hardState!: HardState;
  #snapshotIndex = 0;
  readonly #context: SimContext;
  /** Incremented on every start and crash, which invalidates the previous process's callbacks. */
  #incarnation = 0;
  #deferred: (() => void)[] | undefined;
  #isBusy = false;
  #responders: Map<number, (result: Result) => void> = new Map();
  #reads: Map<string, { index: number | undefined; readonly respond: () => void }> = new Map();

  /** Only founding members have a `start` snapshot. */
  constructor(id: MemberId, context: SimContext, start: Snapshot | undefined) {
    this.id = id;
    if (start) this.disk.write({ snapshot: start, isLocal: false });
    this.disk.sync();
    this.#context = context;
    this.drift = context.sim.between(0.8, 1.25);
    context.checker.register(this);
  }

  get conf(): ConfState {
    return this.confs.at(-1)!;
  }

  get paused(): boolean {
    return this.#deferred !== undefined;
  }

  start(): void {
    const { sim, settings, images, checker } = this.#context;
    const { hardState, snapshot, entries } = this.disk.read();
    this.#log = new BusyLog(sim);
    if (snapshot) this.#log.applySnapshot(snapshot);
    this.#log.append(entries);
    this.#log.setHardState(hardState);
    checker.onStart(this, entries, hardState);
    this.#hardState = hardState;
    this.#snapshotIndex = snapshot?.index ?? 0;
    this.applied = this.#snapshotIndex;
    this.machine = snapshot ? images[decodePayload(snapshot.data)]!.copy() : new StateMachine();
    this.confs = [this.#log.initialState().conf];
    this.node = new RaftNode({
      id: this.id,
      storage: this.#log,
      electionTicks: settings.electionTicks,
      heartbeatTicks: settings.heartbeatTicks,
      random: (below) => sim.randomInt(below),
      ...settings.options,
    });
    this.alive = true;
    this.#incarnation++;
    this.#startTicking();
    sim.note(`${this.id} starts in term ${hardState.term} with ${this.#log.lastIndex()} entries`);
    this.#processReady();
  }

  /** A power loss can also discard unsynced writes. */
  crash(powerLoss: boolean): void {
    if (!this.alive) return;
    this.alive = false;
    this.#incarnation++;
    this.#deferred = undefined;
    this.#isBusy = false;
    this.#responders = new Map();
    this.#reads = new Map();
    if (powerLoss) this.disk.crash(this.#context.sim);
    else this.disk.sync();
    this.#context.sim.note(`${this.id} crashes${powerLoss ? " with power loss" : ""}`);
  }

  /** Restarts a crashed member that still has its disk. */
  revive(): void {
    if (!this.alive && !this.destroyed) this.start();
  }

  pause(): void {
    if (this.alive) this.#deferred ??= [];
  }

  resume(): void {
    const waiting = this.#deferred;
    this.#deferred = undefined;
    for (const run of waiting ?? []) run();
  }

  /** Wraps a callback so that it is deferred while the process is paused, and dropped after a crash. */
  #bindToProcess(run: () => void): () => void {
    const incarnation = this.#incarnation;
    const bound = () => {
      if (incarnation !== this.#incarnation) return;
      if (!this.#deferred) run();
      else if (this.#deferred.length < maxDeferred) this.#deferred.push(bound);
    };
    return bound;
  }

  #startTicking(): void {
    const { sim, settings } = this.#context;
    const tick = this.#bindToProcess(() => {
      this.node.tick();
      this.#processReady();
    });
    const incarnation = this.#incarnation;
    const next = () => {
      if (incarnation !== this.#incarnation) return;
      if (!this.paused || settings.catchesUp) tick();
      sim.after(settings.tickMs * this.drift, next);
    };
    sim.after(sim.between(0, settings.tickMs), next);
  }

  /** Calls the Raft node and processes the resulting work. */
  withNode<T>(action: (node: RaftNode) => T): T {
    const result = action(this.node);
    this.#processReady();
    return result;
  }

  withNodeAfter(delayMs: number, action: (node: RaftNode) => void): void {
    this.#context.sim.after(
      delayMs,
      this.#bindToProcess(() => this.withNode(action)),
    );
  }

  receive(message: Message): void {
    this.#bindToProcess(() => this.withNode((node) => node.step(message)))();
  }

  /** Returns false if the proposal is rejected. Calls `respond` once this member has applied it. */
  propose(request: Request, size: number, respond: (result: Result) => void): boolean {
    if (this.machine.results.has(request.id)) {
      respond(this.machine.results.get(request.id));
      return true;
    }
    this.#responders.set(request.id, respond);
    return this.withNode((node) => node.propose(encodePayload(request.id, size))) === undefined;
  }

  /** Performs a linearizable read. Calls `respond` once this member has applied the read index. */
  read(context: string, respond: (runs: ReadonlyMap<number, Assignment>) => void): boolean {
    this.#reads.set(context, { index: undefined, respond: () => respond(this.machine.runs) });
    return this.withNode((node) => node.readIndex(context)) === undefined;
  }

  termAt(index: number): number | undefined {
    const log = this.#log;
    return index < log.firstIndex() - 1 || index > log.lastIndex() ? undefined : log.term(index);
  }

  get lastIndex(): number {
    return this.#log.lastIndex();
  }

  /** Handles one `Ready` at a time: store, send, apply, advance. */
  #processReady(): void {
    while (!this.#isBusy && this.node.hasReady()) {
      this.#isBusy = true;
      const ready = this.node.ready();
      const isEarly = (message: Message) => this.#canSendBeforeSync(message);
      this.#send(ready.messages.filter(isEarly));
      if (ready.snapshot) this.disk.write({ snapshot: ready.snapshot, isLocal: false });
      if (ready.entries.length > 0) this.disk.write({ entries: ready.entries });
      if (ready.hardState) this.disk.write({ hardState: ready.hardState });
      this.#wait(ready.mustSync ? this.#syncMs() : 0, () => {
        if (ready.mustSync) this.disk.sync();
        this.#onStored(ready);
        this.#send(ready.messages.filter((message) => !isEarly(message)));
        this.#wait(ready.committed.length > 0 ? this.#context.settings.applyMs : 0, () => {
          this.#apply(ready);
          this.node.advance();
          this.#isBusy = false;
          this.#completeReads();
          this.#compact();
        });
      });
    }
  }

  /** The core still receives messages and ticks during the wait. */
  #wait(delayMs: number, next: () => void): void {
    if (delayMs === 0) {
      next();
      return;
    }
    const later = this.#bindToProcess(() => {
      next();
      this.#processReady();
    });
    this.#context.sim.after(delayMs, later);
  }

  #syncMs(): number {
    const { sim, settings } = this.#context;
    if (this.stalledUntilMs > sim.nowMs) return this.stalledUntilMs - sim.nowMs;
    return settings.syncMs === 0 ? 0 : sim.between(0, settings.syncMs);
  }

  /** A leader may replicate entries while it writes them to its own disk (dissertation §10.2.1), as `src/cluster/peer` does. */
  #canSendBeforeSync({ type }: Message): boolean {
    return (
      this.#context.settings.sendsBeforeSync &&
      this.conf.voters.length > 1 &&
      (type === "append" || type === "heartbeat")
    );
  }

  #send(messages: readonly Message[]): void {
    const { network, checker } = this.#context;
    for (const message of messages) {
      checker.onSend(this, message);
      network.send(message);
    }
  }

  #onStored(ready: Ready): void {
    const { checker, sim, onElected } = this.#context;
    if (ready.snapshot) this.#log.applySnapshot(ready.snapshot);
    checker.onAppend(this, ready.entries, this.#hardState.commit);
    this.#log.append(ready.entries);
    if (ready.hardState) {
      this.#log.setHardState(ready.hardState);
      checker.onHardState(this, ready.hardState, this.#hardState);
      this.#hardState = ready.hardState;
    }
    this.confs.splice(0, this.confs.length - 1);
    if (ready.softState) sim.note(`${this.id} is ${ready.softState.role} in term ${this.#hardState.term}`);
    if (ready.softState?.role === "leader") onElected(this);
  }

  #apply(ready: Ready): void {
    if (ready.snapshot) this.#restore(ready.snapshot);
    for (const entry of ready.committed) this.#applyEntry(entry);
    for (const { context, index } of ready.readStates) {
      const read = this.#reads.get(context);
      if (read) read.index = index;
    }
  }

  #restore(snapshot: Snapshot): void {
    const { checker, images } = this.#context;
    checker.onRestore(this.id, snapshot);
    this.machine = images[decodePayload(snapshot.data)]!.copy();
    this.applied = snapshot.index;
    this.#snapshotIndex = snapshot.index;
    this.confs.push(snapshot.conf);
    for (const id of [...this.#responders.keys()]) if (this.machine.results.has(id)) this.#respond(id);
  }

  #applyEntry(entry: Entry): void {
    const { checker, requests } = this.#context;
    checker.onApply(this.id, entry, this.applied);
    this.applied = entry.index;
    if (entry.type === "conf-change") {
      this.confs.push(this.node.applyConfChange(entry.change));
      checker.onConfChange(this.id, entry.index, this.conf);
      return;
    }
    const number = decodePayload(entry.data);
    if (number === 0) return;
    this.machine.apply(requests[number]!);
    this.#respond(number);
  }

  #respond(id: number): void {
    this.#responders.get(id)?.(this.machine.results.get(id));
    this.#responders.delete(id);
  }

  #completeReads(): void {
    for (const [context, { index, respond }] of this.#reads) {
      if (index === undefined || index > this.applied) continue;
      this.#reads.delete(context);
      respond();
    }
  }

  #compact(): void {
    const { settings, images } = this.#context;
    const { applied } = this;
    if (applied < this.#snapshotIndex + settings.snapshotEvery) return;
    const data = encodePayload(images.push(this.machine.copy()) - 1, 0);
    this.disk.write({ snapshot: this.#log.createSnapshot(applied, this.conf, data), isLocal: true });
    this.#log.compact(applied - settings.retainedEntries);
    this.#snapshotIndex = applied;
  }
}

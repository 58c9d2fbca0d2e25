/** A simulated Raft member: a process that can pause or crash, and a driver that handles each `Ready`. */
import { MemoryLog } from "../../../../src/raft/log/memory-log.ts";
import { RaftNode } from "../../../../src/raft/raft-node.ts";
import type {
  ConfState,
  Entry,
  HardState,
  MemberId,
  Message,
  RaftOptions,
  Ready,
  Snapshot,
} from "../../../../src/raft/types.ts";
import { Disk } from "./disk.ts";
import { bytesOf, type InvariantChecker, numberOf, type Seen } from "./invariant-checker.ts";
import type { Network } from "./network.ts";
import type { Sim } from "./simulator.ts";
import { type Answer, Machine, type Owned, type Request } from "./state-machine.ts";

/** Chosen randomly for each seed. */
export interface DriverSettings {
  readonly tickMs: number;
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  /** The maximum duration of a disk sync. */
  readonly syncMs: number;
  /** Sends appends and heartbeats before the disk has synced. */
  readonly goesAhead: boolean;
  /** The time to apply the committed entries of one `Ready`. */
  readonly applyMs: number;
  /** The number of entries between snapshots. */
  readonly snapshotEvery: number;
  readonly keep: number;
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
  readonly images: Machine[];
  /** Called with each new leader. */
  elected: (leader: Member) => void;
}

/** The maximum number of callbacks buffered for a paused process. */
const waitingMax = 2_000;

export class Member implements Seen {
  readonly id: MemberId;
  readonly disk: Disk = new Disk();
  /** Multiplies this member's tick interval. */
  readonly drift: number;
  alive = false;
  /** True if the member lost its disk and can never restart. */
  gone = false;
  node!: RaftNode;
  machine: Machine = new Machine();
  applied = 0;
  confs: ConfState[] = [];
  /** Disk syncs block until this time. */
  stalledUntilMs = 0;
  #log!: MemoryLog;
  #hardState!: HardState;
  #snapshotIndex = 0;
  readonly #common: SimContext;
  /** Incremented on every start and crash, which invalidates the previous process's callbacks. */
  #process = 0;
  #waiting: (() => void)[] | undefined;
  #isBusy = false;
  #answers: Map<number, (result: Answer) => void> = new Map();
  #reads: Map<string, { index: number | undefined; readonly respond: () => void }> = new Map();

  /** Only founding members have a `start` snapshot. */
  constructor(id: MemberId, common: SimContext, start: Snapshot | undefined) {
    this.id = id;
    if (start) this.disk.write({ snapshot: start, own: false });
    this.disk.sync();
    this.#common = common;
    this.drift = common.sim.between(0.8, 1.25);
    common.checker.meets(this);
  }

  get conf(): ConfState {
    return this.confs.at(-1)!;
  }

  get paused(): boolean {
    return this.#waiting !== undefined;
  }

  start(): void {
    const { sim, settings, images, checker } = this.#common;
    const { hardState, snapshot, entries } = this.disk.read();
    this.#log = new BusyLog(sim);
    if (snapshot) this.#log.applySnapshot(snapshot);
    this.#log.append(entries);
    this.#log.setHardState(hardState);
    checker.wakes(this, entries, hardState);
    this.#hardState = hardState;
    this.#snapshotIndex = snapshot?.index ?? 0;
    this.applied = this.#snapshotIndex;
    this.machine = snapshot ? images[numberOf(snapshot.data)]!.copy() : new Machine();
    this.confs = [this.#log.initialState().conf];
    this.node = new RaftNode({
      id: this.id,
      storage: this.#log,
      electionTicks: settings.electionTicks,
      heartbeatTicks: settings.heartbeatTicks,
      random: (below) => sim.whole(below),
      ...settings.options,
    });
    this.alive = true;
    this.#process++;
    this.#tickLater();
    sim.note(`${this.id} starts in term ${hardState.term} with ${this.#log.lastIndex()} entries`);
    this.#work();
  }

  /** A power loss can also discard unsynced writes. */
  die(power: boolean): void {
    if (!this.alive) return;
    this.alive = false;
    this.#process++;
    this.#waiting = undefined;
    this.#isBusy = false;
    this.#answers = new Map();
    this.#reads = new Map();
    if (power) this.disk.crash(this.#common.sim);
    else this.disk.sync();
    this.#common.sim.note(`${this.id} crashes${power ? " with power loss" : ""}`);
  }

  /** Restarts a crashed member that still has its disk. */
  revive(): void {
    if (!this.alive && !this.gone) this.start();
  }

  pause(): void {
    if (this.alive) this.#waiting ??= [];
  }

  resume(): void {
    const waiting = this.#waiting;
    this.#waiting = undefined;
    for (const run of waiting ?? []) run();
  }

  /** Wraps a callback so that it is deferred while the process is paused, and dropped after a crash. */
  #here(run: () => void): () => void {
    const process = this.#process;
    const here = () => {
      if (process !== this.#process) return;
      if (!this.#waiting) run();
      else if (this.#waiting.length < waitingMax) this.#waiting.push(here);
    };
    return here;
  }

  #tickLater(): void {
    const { sim, settings } = this.#common;
    const tick = this.#here(() => {
      this.node.tick();
      this.#work();
    });
    const process = this.#process;
    const next = () => {
      if (process !== this.#process) return;
      if (!this.paused || settings.catchesUp) tick();
      sim.after(settings.tickMs * this.drift, next);
    };
    sim.after(sim.between(0, settings.tickMs), next);
  }

  /** Calls the Raft node and processes the resulting work. */
  ask<T>(question: (node: RaftNode) => T): T {
    const answer = question(this.node);
    this.#work();
    return answer;
  }

  later(delayMs: number, question: (node: RaftNode) => void): void {
    this.#common.sim.after(
      delayMs,
      this.#here(() => this.ask(question)),
    );
  }

  receive(message: Message): void {
    this.#here(() => this.ask((node) => node.step(message)))();
  }

  /** Returns false if the proposal is rejected. Calls `respond` once this member has applied it. */
  propose(request: Request, size: number, respond: (result: Answer) => void): boolean {
    if (this.machine.answers.has(request.id)) {
      respond(this.machine.answers.get(request.id));
      return true;
    }
    this.#answers.set(request.id, respond);
    return this.ask((node) => node.propose(bytesOf(request.id, size))) === undefined;
  }

  /** Performs a linearizable read. Calls `respond` once this member has applied the read index. */
  read(context: string, respond: (runs: ReadonlyMap<number, Owned>) => void): boolean {
    this.#reads.set(context, { index: undefined, respond: () => respond(this.machine.runs) });
    return this.ask((node) => node.readIndex(context)) === undefined;
  }

  termAt(index: number): number | undefined {
    const log = this.#log;
    return index < log.firstIndex() - 1 || index > log.lastIndex() ? undefined : log.term(index);
  }

  get lastIndex(): number {
    return this.#log.lastIndex();
  }

  /** Handles one `Ready` at a time: store, send, apply, advance. */
  #work(): void {
    while (!this.#isBusy && this.node.hasReady()) {
      this.#isBusy = true;
      const ready = this.node.ready();
      const isAhead = (message: Message) => this.#mayGoAhead(message);
      this.#say(ready.messages.filter(isAhead));
      if (ready.snapshot) this.disk.write({ snapshot: ready.snapshot, own: false });
      if (ready.entries.length > 0) this.disk.write({ entries: ready.entries });
      if (ready.hardState) this.disk.write({ hardState: ready.hardState });
      this.#wait(ready.mustSync ? this.#syncMs() : 0, () => {
        if (ready.mustSync) this.disk.sync();
        this.#stored(ready);
        this.#say(ready.messages.filter((message) => !isAhead(message)));
        this.#wait(ready.committed.length > 0 ? this.#common.settings.applyMs : 0, () => {
          this.#apply(ready);
          this.node.advance();
          this.#isBusy = false;
          this.#answerReads();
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
    const later = this.#here(() => {
      next();
      this.#work();
    });
    this.#common.sim.after(delayMs, later);
  }

  #syncMs(): number {
    const { sim, settings } = this.#common;
    if (this.stalledUntilMs > sim.nowMs) return this.stalledUntilMs - sim.nowMs;
    return settings.syncMs === 0 ? 0 : sim.between(0, settings.syncMs);
  }

  /** A leader may replicate entries while it writes them to its own disk (dissertation §10.2.1), as `src/peer` does. */
  #mayGoAhead({ type }: Message): boolean {
    return this.#common.settings.goesAhead && this.conf.voters.length > 1 && (type === "append" || type === "heartbeat");
  }

  #say(messages: readonly Message[]): void {
    const { network, checker } = this.#common;
    for (const message of messages) {
      checker.sends(this, message);
      network.send(message);
    }
  }

  #stored(ready: Ready): void {
    const { checker, sim, elected } = this.#common;
    if (ready.snapshot) this.#log.applySnapshot(ready.snapshot);
    checker.writes(this, ready.entries, this.#hardState.commit);
    this.#log.append(ready.entries);
    if (ready.hardState) {
      this.#log.setHardState(ready.hardState);
      checker.knows(this, ready.hardState, this.#hardState);
      this.#hardState = ready.hardState;
    }
    this.confs.splice(0, this.confs.length - 1);
    if (ready.softState) sim.note(`${this.id} is ${ready.softState.role} in term ${this.#hardState.term}`);
    if (ready.softState?.role === "leader") elected(this);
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
    const { checker, images } = this.#common;
    checker.restores(this.id, snapshot);
    this.machine = images[numberOf(snapshot.data)]!.copy();
    this.applied = snapshot.index;
    this.#snapshotIndex = snapshot.index;
    this.confs.push(snapshot.conf);
    for (const id of [...this.#answers.keys()]) if (this.machine.answers.has(id)) this.#answer(id);
  }

  #applyEntry(entry: Entry): void {
    const { checker, requests } = this.#common;
    checker.applies(this.id, entry, this.applied);
    this.applied = entry.index;
    if (entry.type === "conf-change") {
      this.confs.push(this.node.applyConfChange(entry.change));
      checker.configures(this.id, entry.index, this.conf);
      return;
    }
    const number = numberOf(entry.data);
    if (number === 0) return;
    this.machine.apply(requests[number]!);
    this.#answer(number);
  }

  #answer(id: number): void {
    this.#answers.get(id)?.(this.machine.answers.get(id));
    this.#answers.delete(id);
  }

  #answerReads(): void {
    for (const [context, { index, respond }] of this.#reads) {
      if (index === undefined || index > this.applied) continue;
      this.#reads.delete(context);
      respond();
    }
  }

  #compact(): void {
    const { settings, images } = this.#common;
    const { applied } = this;
    if (applied < this.#snapshotIndex + settings.snapshotEvery) return;
    const data = bytesOf(images.push(this.machine.copy()) - 1, 0);
    this.disk.write({ snapshot: this.#log.createSnapshot(applied, this.conf, data), own: true });
    this.#log.compact(applied - settings.keep);
    this.#snapshotIndex = applied;
  }
}

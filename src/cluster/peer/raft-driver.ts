/**
 * Connects the pure Raft core to timers, the disk and the network, and processes each `Ready` in the order that safety
 * requires. Proposals that arrive during a disk write share the next fsync.
 */
import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { MemoryLog } from "../raft/log/memory-log.ts";
import { RaftNode } from "../raft/raft-node.ts";
import type { ConfChange, MemberId, Message, Ready, Refusal, Snapshot, SoftState, Status } from "../raft/types.ts";
import type { DiskLog, RecoveredLog } from "./log/disk-log.ts";

/** The state machine that Raft replicates. */
export interface StateMachine {
  apply(data: Uint8Array): void;
  /** Returns the membership change to apply, or a change without steps to skip it. */
  change(change: ConfChange): ConfChange;
  save(): Uint8Array;
  restore(data: Uint8Array): void;
}

export interface Timing {
  readonly tickMs: number;
  readonly heartbeatTicks: number;
  readonly electionTicks: number;
}

export interface RaftDriverOptions {
  readonly id: MemberId;
  readonly log: DiskLog;
  readonly stored: RecoveredLog;
  readonly stateMachine: StateMachine;
  readonly timing: Timing;
  /** A snapshot is taken after this many bytes of entries have been applied. */
  readonly snapshotBytes: number;
  readonly ports: Ports;
  send(messages: readonly Message[]): void;
  /** Called when the leader or this member's role changes. */
  onRole(role: SoftState): void;
  /** Called on a fatal error. The driver writes, sends and applies nothing afterwards. */
  onFailure(error: AgentmaticError): void;
}

export class RaftDriver {
  readonly #options: RaftDriverOptions;
  readonly #memory: MemoryLog;
  readonly #node: RaftNode;
  #wake: (() => void) | undefined;
  #stopTicks: () => void = () => {};
  #running: Promise<void> | undefined;
  #isStopped = false;
  #bytesSinceSnapshot = 0;
  #compacting: Promise<void> | undefined;

  /** The caller must already have restored `stored.snapshot` into the state machine. */
  constructor(options: RaftDriverOptions) {
    const { id, stored, timing, ports } = options;
    this.#options = options;
    this.#memory = toMemoryLog(stored);
    this.#node = new RaftNode({
      id,
      storage: this.#memory,
      heartbeatTicks: timing.heartbeatTicks,
      electionTicks: timing.electionTicks,
      random: (below) => Math.floor(ports.random.next() * below),
    });
  }

  start(): void {
    this.#scheduleTick();
    this.#running = this.#run();
  }

  get status(): Status {
    return this.#node.status();
  }

  /** Passes a message to the Raft core. Malformed messages are logged and ignored. */
  step(message: Message): void {
    this.#callNode(() => {
      try {
        this.#node.step(message);
      } catch (thrown) {
        if (!AgentmaticError.is(thrown, "InvalidArgument")) throw thrown;
        const { message: problem } = AgentmaticError.from(thrown);
        this.#options.ports.logger.log("warn", "Ignored a malformed Raft message from a peer", {
          from: message.from,
          problem,
        });
      }
    });
  }

  propose(data: Uint8Array): Refusal | undefined {
    return this.#callNode(() => this.#node.propose(data)) ?? undefined;
  }

  proposeChange(change: ConfChange): Refusal | undefined {
    return this.#callNode(() => this.#node.proposeConfChange(change)) ?? undefined;
  }

  transfer(to: MemberId): void {
    this.#callNode(() => this.#node.transferLeadership(to));
  }

  leaderLost(): void {
    this.#callNode(() => this.#node.leaderLost());
  }

  stepDown(): void {
    this.#callNode(() => this.#node.stepDown());
  }

  campaign(): void {
    this.#callNode(() => this.#node.campaign());
  }

  unreachable(id: MemberId): void {
    this.#callNode(() => this.#node.reportUnreachable(id));
  }

  snapshotSent(id: MemberId, arrived: boolean): void {
    this.#callNode(() => this.#node.reportSnapshot(id, arrived));
  }

  /** Waits for pending disk writes, then closes the log. */
  async close(): Promise<void> {
    this.#stop();
    await this.#running;
    await this.#compacting;
    await this.#options.log.close();
  }

  #callNode<Result>(act: () => Result): Result | undefined {
    if (this.#isStopped) return undefined;
    try {
      return act();
    } catch (thrown) {
      // Invalid input is the caller's error. Any other error means that this log has diverged, which is fatal.
      if (AgentmaticError.is(thrown, "InvalidArgument")) throw thrown;
      this.#fail(thrown);
      return undefined;
    } finally {
      this.#wake?.();
    }
  }

  /**
   * Ticks missed during a process pause are not replayed, because the pause is no evidence that other members failed.
   */
  #scheduleTick(): void {
    const { timing, ports } = this.#options;
    this.#stopTicks = ports.timers.after(timing.tickMs, () => {
      this.#scheduleTick();
      this.#callNode(() => this.#node.tick());
    });
  }

  async #run(): Promise<void> {
    try {
      while (!this.#isStopped) {
        if (this.#node.hasReady()) {
          await this.#handleReady(this.#node.ready());
        } else {
          await new Promise<void>((resolve) => {
            this.#wake = resolve;
          });
          this.#wake = undefined;
        }
      }
    } catch (thrown) {
      this.#fail(thrown);
    }
  }

  async #handleReady(ready: Ready): Promise<void> {
    const [beforeWrite, afterWrite] = this.#splitMessages(ready.messages);
    if (beforeWrite.length > 0) this.#options.send(beforeWrite);
    await this.#store(ready);
    if (this.#isStopped) return;
    if (afterWrite.length > 0) this.#options.send(afterWrite);
    this.#apply(ready);
    this.#node.advance();
    if (ready.softState) this.#options.onRole(ready.softState);
    if (this.#bytesSinceSnapshot > this.#options.snapshotBytes) this.#maybeSnapshot();
  }

  /**
   * Splits messages into those sent before and after the disk write. A leader may replicate in parallel with its own
   * write (Raft dissertation §10.2.1), because responses are processed after it. A sole voter may not, because it has
   * already committed the entries.
   */
  #splitMessages(messages: readonly Message[]): readonly [readonly Message[], readonly Message[]] {
    if (this.#node.status().conf.voters.length < 2) return [[], messages];
    const isFirst = ({ type }: Message) => type === "append" || type === "heartbeat";
    return [messages.filter(isFirst), messages.filter((message) => !isFirst(message))];
  }

  async #store({ hardState, entries, snapshot, mustSync }: Ready): Promise<void> {
    const { log } = this.#options;
    if (snapshot) {
      await this.#compacting;
      await log.install(snapshot, hardState, entries);
      this.#memory.applySnapshot(snapshot);
    } else if (mustSync) {
      await log.write({ hardState, entries });
    }
    // A change of only the commit index is not written to disk, because the leader resends it after a restart.
    if (hardState) this.#memory.setHardState(hardState);
    this.#memory.append(entries);
  }

  #apply({ snapshot, committed }: Ready): void {
    const { stateMachine } = this.#options;
    if (snapshot) stateMachine.restore(snapshot.data);
    for (const entry of committed) {
      if (entry.type === "conf-change") {
        this.#node.applyConfChange(stateMachine.change(entry.change));
        this.#bytesSinceSnapshot += entry.change.context?.length ?? 0;
      } else if (entry.data.length > 0) {
        stateMachine.apply(entry.data);
        this.#bytesSinceSnapshot += entry.data.length;
      }
    }
  }

  #maybeSnapshot(): void {
    const before = this.#memory.snapshot();
    if (this.#compacting || this.#bytesSinceSnapshot < (before?.data.length ?? 0)) return;
    const { applied, conf } = this.#node.status();
    const snapshot = this.#memory.createSnapshot(applied, conf, this.#options.stateMachine.save());
    this.#bytesSinceSnapshot = 0;
    this.#compacting = this.#compact(snapshot, before?.index ?? 0);
  }

  /** Compacts the log. Entries since the previous snapshot stay in memory for slightly lagging followers. */
  async #compact(snapshot: Snapshot, keepFrom: number): Promise<void> {
    try {
      await this.#options.log.compact(snapshot);
      this.#memory.compact(keepFrom);
    } catch (thrown) {
      this.#fail(thrown);
    }
    this.#compacting = undefined;
  }

  #fail(thrown: unknown): void {
    if (this.#isStopped) return;
    this.#stop();
    this.#options.onFailure(AgentmaticError.from(thrown));
  }

  #stop(): void {
    this.#isStopped = true;
    this.#stopTicks();
    this.#wake?.();
  }
}

function toMemoryLog({ hardState, snapshot, entries }: RecoveredLog): MemoryLog {
  const memory = new MemoryLog();
  if (snapshot) memory.applySnapshot(snapshot);
  memory.append(entries);
  memory.setHardState(hardState);
  return memory;
}

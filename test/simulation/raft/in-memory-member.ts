// A Raft member with an in-memory log and a minimal driver. Only stored state survives a restart.

import { MemoryLog } from "../../../src/cluster/raft/log/memory-log.ts";
import { RaftNode } from "../../../src/cluster/raft/raft-node.ts";
import type {
  ConfState,
  Entry,
  Message,
  RaftOptions,
  ReadState,
  Ready,
  Snapshot,
} from "../../../src/cluster/raft/types.ts";

export type MemberOptions = Omit<RaftOptions, "storage" | "applied">;

/** The output collected while draining a member. */
export interface MemberOutput {
  readonly messages: readonly Message[];
  readonly reads: readonly ReadState[];
  readonly committed: readonly Entry[];
}

/** Snapshots are empty, because these tests inspect logs and have no state machine. */
const noData = new Uint8Array();

/** Creates a snapshot at the applied index on demand. */
class Log extends MemoryLog {
  conf: ConfState = this.initialState().conf;
  applied = 0;

  override snapshot(): Snapshot | undefined {
    const last = super.snapshot();
    return this.applied > (last?.index ?? 0) ? this.createSnapshot(this.applied, this.conf, noData) : last;
  }

  /** Resets the applied state to the latest snapshot, as after a restart. */
  recover(): void {
    this.conf = this.initialState().conf;
    this.applied = super.snapshot()?.index ?? 0;
  }
}

export class Member {
  readonly log: Log = new Log();
  readonly #options: MemberOptions;
  #node: RaftNode;

  /** Without a snapshot, the member starts empty, like one that joins later. */
  constructor(options: MemberOptions, bootstrap?: Snapshot) {
    this.#options = options;
    if (bootstrap) this.log.applySnapshot(bootstrap);
    this.#node = this.restart();
  }

  get id(): number {
    return this.#options.id;
  }

  get node(): RaftNode {
    return this.#node;
  }

  restart(): RaftNode {
    this.log.recover();
    this.#node = new RaftNode({ ...this.#options, storage: this.log, applied: this.log.applied });
    return this.#node;
  }

  /** Stores, sends and applies until nothing is left to do. */
  drain(): MemberOutput {
    const output = { messages: [] as Message[], reads: [] as ReadState[], committed: [] as Entry[] };
    while (this.#node.hasReady()) {
      const ready = this.handle();
      output.messages.push(...ready.messages);
      output.reads.push(...ready.readStates);
      output.committed.push(...ready.committed);
    }
    return output;
  }

  /** Processes one `Ready` in the documented order. */
  handle(): Ready {
    const ready = this.#node.ready();
    const { log } = this;
    if (ready.snapshot) {
      log.applySnapshot(ready.snapshot);
      log.recover();
    }
    log.append(ready.entries);
    if (ready.hardState) log.setHardState(ready.hardState);
    for (const entry of ready.committed) this.#apply(entry);
    this.#node.advance();
    return ready;
  }

  #apply(entry: Entry): void {
    const { log } = this;
    if (entry.type === "conf-change") log.conf = this.#node.applyConfChange(entry.change);
    log.applied = entry.index;
  }

  /** Drops the log up to `index`. */
  compact(index: number): void {
    this.log.snapshot();
    this.log.compact(index);
  }
}

import type { Entry, HardState, Snapshot } from "../../../../src/cluster/raft/types.ts";
import type { Sim } from "./simulator.ts";

/** The state that a driver recovers at startup. */
export interface Stored {
  readonly hardState: HardState;
  readonly snapshot: Snapshot | undefined;
  /** The entries after the snapshot. */
  readonly entries: readonly Entry[];
}

type Write =
  | { readonly hardState: HardState }
  | { readonly entries: readonly Entry[] }
  /** A local snapshot compacts the log, whereas one from the leader replaces it. */
  | { readonly snapshot: Snapshot; readonly isLocal: boolean };

/** An append-only file. A crash keeps all synced writes and a random prefix of the others. */
export class Disk {
  #hardState: HardState = { term: 0, vote: 0, commit: 0 };
  #snapshot: Snapshot | undefined;
  #entries: Entry[] = [];
  #unsynced: Write[] = [];

  write(write: Write): void {
    this.#unsynced.push(write);
  }

  sync(): void {
    for (const write of this.#unsynced) this.#persist(write);
    this.#unsynced.length = 0;
  }

  /** Simulates power loss. The last surviving write may be torn. */
  crash(sim: Sim): void {
    const surviving = sim.randomInt(this.#unsynced.length + 1);
    for (const [index, write] of this.#unsynced.slice(0, surviving).entries()) {
      const torn = "entries" in write && index === surviving - 1;
      this.#persist(torn ? { entries: write.entries.slice(0, sim.randomInt(write.entries.length + 1)) } : write);
    }
    this.#unsynced.length = 0;
  }

  read(): Stored {
    return { hardState: this.#hardState, snapshot: this.#snapshot, entries: [...this.#entries] };
  }

  /** Returns true if the entry is durable, in the log or in a snapshot. */
  isDurable(index: number, term: number): boolean {
    const start = this.#snapshot?.index ?? 0;
    return index <= start || this.#entries[index - start - 1]?.term === term;
  }

  #persist(write: Write): void {
    if ("hardState" in write) {
      this.#hardState = write.hardState;
    } else if ("entries" in write) {
      const first = write.entries[0];
      if (!first) return;
      this.#entries.length = Math.min(this.#entries.length, first.index - (this.#snapshot?.index ?? 0) - 1);
      this.#entries.push(...write.entries);
    } else {
      const { index } = write.snapshot;
      this.#entries = write.isLocal ? this.#entries.filter((entry) => entry.index > index) : [];
      this.#snapshot = write.snapshot;
    }
  }
}

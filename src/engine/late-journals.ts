/** The journals of durabilities that let a graph go on before its step is stored, and the choice among all. */
import type { StoredCheckpoint, TaskWrites } from "../checkpoint/saver.ts";
import type { Durability } from "../run/settings.ts";
import { type CommitParts, type Entry, StoreJournal, type StoreJournalOptions } from "./journal.ts";

/** Writes under way before a superstep waits for the store. */
const aheadMax = 16;

/**
 * `async`: writes go out in order while the graph goes on, a bounded number ahead. A write that fails ends the run at
 * its next call.
 */
export class AsyncJournal extends StoreJournal {
  override readonly durable: boolean = false;
  readonly #onFailure: (thrown: unknown) => void;
  #under = 0;
  #ahead: Promise<unknown> = Promise.resolve();
  #failure: { readonly thrown: unknown } | undefined;
  #next: number;

  constructor(options: StoreJournalOptions, onFailure: (thrown: unknown) => void) {
    super(options);
    this.#onFailure = onFailure;
    this.#next = options.claim.head.seq + 1;
  }

  /** What is on its way to the store is there before it is asked. */
  override async load(ns: string, checkpointId?: string): Promise<StoredCheckpoint | undefined> {
    await this.flush();
    return await super.load(ns, checkpointId);
  }

  override async save(writes: readonly TaskWrites[]): Promise<void> {
    await this.#queue(() => super.save(writes));
  }

  override async commit(entry: Entry): Promise<number> {
    // Made now: what the channels' ledger says of the store holds for this superstep and not for a later one.
    const parts = entry.make(this.#next);
    // Counted once it is made: of a state that cannot be stored there is no commit, and a node may go on after it.
    const seq = this.#next++;
    await this.#queue(() => this.issue(() => parts));
    return seq;
  }

  override async flush(): Promise<void> {
    await this.#ahead;
    if (this.#failure) throw this.#failure.thrown;
  }

  override async finish(entry: Entry): Promise<number> {
    await this.flush();
    this.#next++;
    return await this.issue(entry.make);
  }

  async #queue(write: () => unknown): Promise<void> {
    if (this.#failure) throw this.#failure.thrown;
    this.#under++;
    const turn = this.#ahead.then(() => (this.#failure ? undefined : write()));
    this.#ahead = turn.then(
      () => {
        this.#under--;
      },
      (thrown: unknown) => {
        this.#under--;
        this.#failure ??= { thrown };
        this.#onFailure(thrown);
      },
    );
    if (this.#under >= aheadMax) await this.#ahead;
  }
}

interface Newest {
  readonly entry: Entry;
  /** What tasks of the superstep after it have done. */
  readonly writes: Map<string, TaskWrites>;
}

/**
 * `exit`: nothing is written before the run ends or waits; then the newest checkpoint of the graph, and of each subgraph
 * that is not at its end. A worker that drains hands the run over as it stands.
 */
export class ExitJournal extends StoreJournal {
  override readonly durable: boolean = false;
  readonly #newest: Map<string, Newest> = new Map();
  readonly #before: Map<string, TaskWrites> = new Map();
  #count = 0;
  #failure: { readonly thrown: unknown } | undefined;

  override async save(writes: readonly TaskWrites[]): Promise<void> {
    for (const write of writes) {
      const kept = this.#newest.get(write.ns)?.writes ?? this.#before;
      kept.set(JSON.stringify([write.ns, write.taskId, write.kind]), write);
    }
  }

  override async commit(entry: Entry): Promise<number> {
    // What tasks stored beside the checkpoint before is in this one.
    this.#newest.set(entry.ns, { entry, writes: new Map() });
    if (entry.ns === "") this.#before.clear();
    return this.options.claim.head.seq + ++this.#count;
  }

  /** Once it has failed it fails again: the checkpoints that another end would name are gone. */
  override async finish(entry: Entry): Promise<number> {
    if (this.#failure) throw this.#failure.thrown;
    try {
      return await this.#finish(entry);
    } catch (thrown) {
      this.#failure = { thrown };
      throw thrown;
    }
  }

  async #finish(entry: Entry): Promise<number> {
    const root = await this.#flushNested();
    await this.issue((seq) => {
      const last = entry.make(seq);
      if (!root || last.checkpoint) return last;
      const { checkpoint, writes = [] } = withWrites(root.entry.make(seq), root.writes);
      return { ...last, ...(checkpoint ? { checkpoint } : {}), writes: [...writes, ...(last.writes ?? [])] };
    });
    // Followers were told of commits that were never made: the last one's number must come after theirs.
    return this.options.claim.head.seq + ++this.#count;
  }

  override async flush(): Promise<void> {
    const root = await this.#flushNested();
    if (root) await this.issue((seq) => withWrites(root.entry.make(seq), root.writes));
  }

  /** All but the newest checkpoint of the root graph, which is returned: without that nobody goes on from the others. */
  async #flushNested(): Promise<Newest | undefined> {
    if (this.#before.size > 0) await super.save([...this.#before.values()]);
    const root = this.#newest.get("");
    this.#newest.delete("");
    const nested = [...this.#newest.values()];
    // Each is made once: what the store refuses is not there, whatever the channels' ledger took for written.
    this.#newest.clear();
    for (const { entry, writes } of nested) {
      await this.issue((seq) => withWrites(entry.make(seq), writes));
    }
    return root;
  }

  override close(ns: string): void {
    for (const known of this.#newest.keys()) if (known === ns || known.startsWith(`${ns}|`)) this.#newest.delete(known);
  }
}

function withWrites(parts: CommitParts, writes: ReadonlyMap<string, TaskWrites>): CommitParts {
  return writes.size === 0 ? parts : { ...parts, writes: [...(parts.writes ?? []), ...writes.values()] };
}

export function openJournal(
  durability: Durability,
  options: StoreJournalOptions,
  onFailure: (thrown: unknown) => void,
): StoreJournal {
  if (durability === "async") return new AsyncJournal(options, onFailure);
  return durability === "exit" ? new ExitJournal(options) : new StoreJournal(options);
}

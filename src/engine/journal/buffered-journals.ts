/** Journals for `async` and `exit` durability, which let a graph continue before its superstep is stored. */

import type { Durability } from "../../run/request/run-settings.ts";
import { mayRollBack } from "../../storage/checkpoint/read/may-roll-back.ts";
import type { StoredCheckpoint, TaskWrites } from "../../storage/checkpoint/saver.ts";
import type { CommitParts, JournalEntry } from "./checkpoint-journal.ts";
import { maxRepeatedBytes, totalBytes } from "./saved-writes.ts";
import { StoreJournal, type StoreJournalOptions } from "./store-journal.ts";

/** A superstep waits for the store once this many writes are queued. */
const maxQueuedWrites = 16;

/**
 * Implements `async` durability: writes are sent in order in the background, through a bounded queue. After a write
 * fails, every later call rejects.
 */
export class AsyncJournal extends StoreJournal {
  override readonly durable: boolean = false;
  readonly #onFailure: (thrown: unknown) => void;
  #queuedCount = 0;
  #queueTail: Promise<unknown> = Promise.resolve();
  #failure: { readonly thrown: unknown } | undefined;
  #nextSeq: number;
  #bytesSinceCommit = 0;

  constructor(options: StoreJournalOptions, onFailure: (thrown: unknown) => void) {
    super(options);
    this.#onFailure = onFailure;
    this.#nextSeq = options.claim.head.seq + 1;
  }

  /** Flushes queued writes first, so that the read sees them. */
  override async load(ns: string, checkpointId?: string): Promise<StoredCheckpoint | undefined> {
    await this.flush();
    return await super.load(ns, checkpointId);
  }

  override async save(writes: readonly TaskWrites[]): Promise<void> {
    this.#bytesSinceCommit += totalBytes(writes);
    await this.#enqueue(() => super.save(writes));
  }

  override async commit(entry: JournalEntry): Promise<number> {
    // The empty commit that protects large pending writes needs its number now (P32).
    const isAfterEmpty =
      entry.ns !== "" && this.#bytesSinceCommit > maxRepeatedBytes && mayRollBack(this.options.saver);
    const seq = this.#nextSeq + Number(isAfterEmpty);
    // Build the commit now, because the checkpoint builder's state is only valid for this superstep.
    const parts = entry.build(seq);
    // Increment only after the build succeeds: unserializable state produces no commit, and a parent node may catch
    // that error.
    this.#nextSeq = seq + 1;
    this.#bytesSinceCommit = 0;
    await this.#enqueue(async () => {
      if (isAfterEmpty) await this.enqueueCommit(() => ({}));
      await this.enqueueCommit(() => parts);
    });
    return seq;
  }

  override async flush(): Promise<void> {
    await this.#queueTail;
    if (this.#failure) throw this.#failure.thrown;
  }

  override async finish(entry: JournalEntry): Promise<number> {
    await this.flush();
    this.#nextSeq++;
    return await this.enqueueCommit(entry.build);
  }

  async #enqueue(write: () => unknown): Promise<void> {
    if (this.#failure) throw this.#failure.thrown;
    this.#queuedCount++;
    const queued = this.#queueTail.then(() => (this.#failure ? undefined : write()));
    this.#queueTail = queued.then(
      () => {
        this.#queuedCount--;
      },
      (thrown: unknown) => {
        this.#queuedCount--;
        this.#failure ??= { thrown };
        this.#onFailure(thrown);
      },
    );
    if (this.#queuedCount >= maxQueuedWrites) await this.#queueTail;
  }
}

interface UnwrittenCheckpoint {
  readonly entry: JournalEntry;
  /** The pending writes of the superstep that follows this checkpoint. */
  readonly writes: Map<string, TaskWrites>;
}

/**
 * Implements `exit` durability: nothing is written until the run ends, is interrupted or is handed off by a draining
 * worker. It then writes the latest checkpoint of the root graph and of each unfinished subgraph.
 */
export class ExitJournal extends StoreJournal {
  override readonly durable: boolean = false;
  override readonly writesOnExit: boolean = true;
  readonly #buffered: Map<string, UnwrittenCheckpoint> = new Map();
  readonly #writesOnStoredCheckpoints: Map<string, TaskWrites> = new Map();
  #count = 0;
  #flushing: Promise<void> = Promise.resolve();
  #failure: { readonly thrown: unknown } | undefined;

  override async save(writes: readonly TaskWrites[]): Promise<void> {
    for (const write of writes) {
      const buffer = this.#buffered.get(write.ns)?.writes ?? this.#writesOnStoredCheckpoints;
      buffer.set(JSON.stringify([write.ns, write.taskId, write.kind]), write);
    }
  }

  override async commit(entry: JournalEntry): Promise<number> {
    // The new checkpoint already includes the previous checkpoint's pending writes.
    this.#buffered.set(entry.ns, { entry, writes: new Map() });
    if (entry.ns === "") this.#writesOnStoredCheckpoints.clear();
    return this.options.claim.head.seq + ++this.#count;
  }

  /** A failure is permanent, because the buffered checkpoints that a second call would refer to have been discarded. */
  override async finish(entry: JournalEntry): Promise<number> {
    if (this.#failure) throw this.#failure.thrown;
    try {
      return await this.#finish(entry);
    } catch (thrown) {
      this.#failure = { thrown };
      throw thrown;
    }
  }

  async #finish(entry: JournalEntry): Promise<number> {
    await this.#flushing;
    const root = await this.#flushSubgraphs();
    await this.enqueueCommit((seq) => {
      const last = entry.build(seq);
      if (!root || last.checkpoint) return last;
      const { checkpoint, writes = [] } = withWrites(root.entry.build(seq), root.writes);
      return { ...last, ...(checkpoint ? { checkpoint } : {}), writes: [...writes, ...(last.writes ?? [])] };
    });
    // Subscribers saw sequence numbers of commits that were only buffered, so the final number must exceed those.
    return this.options.claim.head.seq + ++this.#count;
  }

  /** Serializes flushes, since one may write to another's checkpoint. A task with `maxAttempts: 1` flushes while the run continues. */
  override flush(): Promise<void> {
    this.#flushing = this.#flushing.then(() => this.#flush());
    return this.#flushing;
  }

  async #flush(): Promise<void> {
    const root = await this.#flushSubgraphs();
    if (root) await this.enqueueCommit((seq) => withWrites(root.entry.build(seq), root.writes));
  }

  /**
   * Writes everything except the root graph's checkpoint, which it returns. Until that is stored, no run resumes from
   * the others.
   */
  async #flushSubgraphs(): Promise<UnwrittenCheckpoint | undefined> {
    const writes = [...this.#writesOnStoredCheckpoints.values()];
    this.#writesOnStoredCheckpoints.clear();
    const root = this.#buffered.get("");
    this.#buffered.delete("");
    const nested = [...this.#buffered.values()];
    // Build each entry only once: the checkpoint builder considers its values stored even if the store rejects them.
    this.#buffered.clear();
    if (writes.length > 0) await super.save(writes);
    for (const { entry, writes } of nested) {
      await this.enqueueCommit((seq) => withWrites(entry.build(seq), writes));
    }
    return root;
  }

  override close(ns: string): void {
    for (const bufferedNs of this.#buffered.keys())
      if (bufferedNs === ns || bufferedNs.startsWith(`${ns}|`)) this.#buffered.delete(bufferedNs);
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

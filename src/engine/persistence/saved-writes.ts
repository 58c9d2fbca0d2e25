/**
 * Remembers the pending writes of an attempt for as long as a later run could resume from them, so that they can be stored again
 * after a failover (P32). A commit does not check them, so a run that pauses or fails always repeats them in its final commit.
 */
import type { Commit, TaskWrites } from "../../storage/checkpoint/saver.ts";

/** Keeps each request far below any size limit. */
const maxBatchBytes = 65_536;

export class SavedWrites {
  /** By namespace, and then by task and kind, oldest first. */
  readonly #byNamespace: Map<string, Map<string, TaskWrites>> = new Map();

  add(writes: readonly TaskWrites[]): void {
    this.remove(writes);
    for (const write of writes) {
      const saved = this.#byNamespace.get(write.ns) ?? new Map<string, TaskWrites>();
      this.#byNamespace.set(write.ns, saved.set(keyOf(write), write));
    }
  }

  has(write: TaskWrites): boolean {
    return this.#byNamespace.get(write.ns)?.has(keyOf(write)) === true;
  }

  remove(writes: readonly TaskWrites[]): void {
    for (const write of writes) this.#byNamespace.get(write.ns)?.delete(keyOf(write));
  }

  /** Forgets the writes that the commit replaces or makes obsolete. */
  onCommit({ checkpoint, writes = [] }: Commit): void {
    if (this.#byNamespace.size === 0) return;
    if (checkpoint?.ns === "") this.#byNamespace.clear();
    else if (checkpoint) this.#byNamespace.delete(checkpoint.ns);
    this.remove(writes);
  }

  /** Returns the newest writes that fit in the final commit, and the others in batches to store before it, oldest first. */
  split(): { readonly before: readonly TaskWrites[][]; readonly within: readonly TaskWrites[] } {
    const all = [...this.#byNamespace.values()].flatMap((saved) => [...saved.values()]);
    const batches: TaskWrites[][] = [[]];
    let bytes = 0;
    for (const write of all.reverse()) {
      bytes += write.data.length;
      if (bytes > maxBatchBytes) {
        batches.push([]);
        bytes = write.data.length;
      }
      batches.at(-1)!.push(write);
    }
    return { before: batches.slice(1).reverse(), within: batches[0]! };
  }
}

function keyOf({ checkpointId, taskId, kind }: TaskWrites): string {
  return `${kind} ${checkpointId} ${taskId}`;
}

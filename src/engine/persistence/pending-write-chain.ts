/**
 * Stores the pending writes of one claim so that a failover leaves no gap in them (P32). The fence alone would allow this:
 *
 * 1. The worker stores task A's result, and a failover loses it.
 * 2. The worker stores task B's result, which was computed from A's, and dies.
 * 3. The next worker executes A again, and combines its new result with B's old one.
 *
 * Each request therefore names earlier writes. If the store lacks one, the worker stores all of them again, oldest first.
 */

import { AgentmaticError } from "../../errors.ts";
import type { Commit, TaskWrites, TaskWritesRequest } from "../../storage/checkpoint/saver.ts";
import { SavedWrites } from "./saved-writes.ts";

type WriteKey = NonNullable<TaskWritesRequest["afterWrites"]>[number];
type SendWrites = (request: Pick<TaskWritesRequest, "writes" | "afterWrites">) => Promise<void>;

/** A request that names more writes goes first and alone. Otherwise every task of a fan-out would name the whole previous one. */
const maxSharedKeys = 16;

export class PendingWriteChain {
  readonly saved: SavedWrites = new SavedWrites();
  readonly #send: SendWrites;
  /** The acknowledged writes that no acknowledged request has named. A store that has these has all earlier ones. */
  readonly #latest: Set<WriteKey> = new Set();
  #wideRequest: Promise<unknown> | undefined;
  #repair: Promise<void> | undefined;

  constructor(send: SendWrites) {
    this.#send = send;
  }

  async append(writes: readonly TaskWrites[]): Promise<void> {
    while (this.#repair || this.#wideRequest) await (this.#repair ?? this.#wideRequest);
    // A replacement cannot stand for its request, since its key also exists without it. Answers replace those of earlier runs.
    const added = writes.findLast((write) => write.kind !== "resume" && !this.saved.has(write));
    const afterWrites = [...this.#latest];
    this.saved.add(writes);
    const request = this.#sendOrRepair(writes, afterWrites);
    const isWide = added && afterWrites.length > maxSharedKeys;
    if (isWide) this.#wideRequest = Promise.allSettled([request]);
    try {
      await request;
    } catch (thrown) {
      this.saved.remove(writes);
      throw thrown;
    } finally {
      if (isWide) this.#wideRequest = undefined;
    }
    if (!added) return;
    for (const key of afterWrites) this.#latest.delete(key);
    // Only the key is passed on, because the data has yet to be encrypted.
    const { ns, checkpointId, taskId, kind } = added;
    this.#latest.add({ ns, checkpointId, taskId, kind });
  }

  /** Await the result before sending the commit. A subgraph's first checkpoint holds input that tasks may have computed. */
  prepareCommit(commit: Commit): Promise<void> | undefined {
    const earlier = this.#repair ?? this.#wideRequest;
    if (earlier) return earlier.then(() => this.prepareCommit(commit));
    this.saved.onCommit(commit);
    if (commit.checkpoint?.ns === "") this.#latest.clear();
    return commit.checkpoint?.parentId === null && this.#latest.size > 0 ? this.append([]) : undefined;
  }

  async #sendOrRepair(writes: readonly TaskWrites[], afterWrites: readonly WriteKey[]): Promise<void> {
    try {
      await this.#send({ writes, afterWrites });
    } catch (thrown) {
      if (afterWrites.length === 0 || !AgentmaticError.is(thrown, "FencedOut")) throw thrown;
      // If the claim itself is lost, these requests fail in the same way.
      this.#repair ??= this.#storeAgain().finally(() => {
        this.#repair = undefined;
      });
      await this.#repair;
      await this.#send({ writes });
    }
  }

  async #storeAgain(): Promise<void> {
    const { before, within } = this.saved.split();
    for (const writes of [...before, within]) await this.#send({ writes });
  }
}

/**
 * Stores the pending writes of one claim so that a failover leaves no gap in them (P32). The fence alone would allow this:
 *
 * 1. The worker stores task A's result, and a failover loses it.
 * 2. The worker stores task B's result, which was computed from A's, and dies.
 * 3. The next worker executes A again, and combines its new result with B's old one.
 *
 * Each request therefore names earlier writes. If the store lacks one, the worker stores all of them again, oldest first.
 *
 * A commit cannot name writes, so it repeats those that remain in use after it. If they are too large, the worker makes an empty
 * commit, checks the writes, and then makes the real commit. The check detects a failover before the empty commit, and a later
 * failover that loses the writes makes the real commit conflict.
 */

import { AgentmaticError } from "../../errors.ts";
import { isDone } from "../../storage/checkpoint/commit-types.ts";
import type { Commit, TaskWrites, TaskWritesRequest } from "../../storage/checkpoint/saver.ts";
import { maxRepeatedBytes, SavedWrites, splitIntoBatches, totalBytes } from "./saved-writes.ts";

type WriteKey = NonNullable<TaskWritesRequest["afterWrites"]>[number];
type SendCommit = (commit: Commit) => Promise<void>;
type SendWrites = (request: Omit<TaskWritesRequest, "fence">) => Promise<void>;

/** A request that names more writes goes first and alone. Otherwise every task of a fan-out would name the whole previous one. */
const maxSharedKeys = 16;
/** So does a request with a larger receipt, which every concurrent one would otherwise repeat. */
const maxSharedReceiptBytes = 1_024;

export class PendingWriteChain {
  readonly #saved: SavedWrites = new SavedWrites();
  readonly #send: SendWrites;
  readonly #unstoredReceipt: (() => TaskWrites | undefined) | undefined;
  /** The acknowledged writes that no acknowledged request has named. A store that has these has all earlier ones. */
  readonly #latest: Set<WriteKey> = new Set();
  /** Answers replace those of earlier runs, so their keys prove nothing. The next request that can be named repeats them. */
  #answers: readonly TaskWrites[] = [];
  /** The writes that were acknowledged before the last empty commit. */
  #beforeEmptyCommit: readonly TaskWrites[] = [];
  readonly #requests: Set<Promise<void>> = new Set();
  #exclusiveRequest: Promise<unknown> | undefined;
  /** A commit or its check, in flight, that repeats writes. It could overwrite a replacement that overtook it. */
  #repeatingCommit: Promise<unknown> | undefined;
  #repair: Promise<void> | undefined;

  /** `unstoredReceipt` returns a write that no later one may be stored without. */
  constructor(send: SendWrites, unstoredReceipt?: () => TaskWrites | undefined) {
    this.#unstoredReceipt = unstoredReceipt;
    this.#send = send;
  }

  async append(given: readonly TaskWrites[]): Promise<void> {
    for (let earlier = this.#blockerOf(given); earlier; earlier = this.#blockerOf(given)) await earlier;
    const receipt = this.#unstoredReceipt?.();
    const writes = receipt ? [receipt, ...given] : given;
    const isAnswer = writes.some(({ kind }) => kind === "resume");
    // A replacement cannot stand for its request, since its key also exists without it. An interrupt's key may exist from an earlier run.
    const added = !isAnswer && writes.findLast((write) => write.kind !== "interrupt" && !this.#saved.find(write));
    const afterWrites = [...this.#latest];
    this.#saved.add(writes);
    const answers = added ? this.#saved.selectCurrent(this.#answers) : [];
    const request = this.#sendOrRepair([...answers, ...writes], afterWrites);
    const isExclusive =
      added &&
      (answers.length > 0 || afterWrites.length > maxSharedKeys || (receipt?.data.length ?? 0) > maxSharedReceiptBytes);
    if (isExclusive) this.#exclusiveRequest = Promise.allSettled([request]);
    this.#requests.add(request);
    try {
      await request;
    } catch (thrown) {
      this.#saved.remove(writes);
      throw thrown;
    } finally {
      this.#requests.delete(request);
      if (isExclusive) this.#exclusiveRequest = undefined;
    }
    if (isAnswer) this.#answers = [...this.#answers, ...writes];
    if (!added) return;
    if (answers.length > 0) this.#answers = [];
    for (const key of afterWrites) this.#latest.delete(key);
    // Only the key is passed on, because the data has yet to be encrypted.
    const { ns, checkpointId, taskId, kind } = added;
    this.#latest.add({ ns, checkpointId, taskId, kind });
  }

  /** Takes answers that have not been sent. The next result or commit repeats them like any others. */
  addAnswers(answers: readonly TaskWrites[]): void {
    this.#saved.add(answers);
    this.#answers = [...this.#answers, ...answers];
  }

  /** Whether an empty commit must precede the next one, whose checkpoint makes the writes in `obsoleteNs` obsolete. */
  needsEmptyCommit(obsoleteNs: string | undefined): boolean {
    return obsoleteNs !== "" && totalBytes(this.#saved.list().filter(({ ns }) => ns !== obsoleteNs)) > maxRepeatedBytes;
  }

  /** Sends a commit so that it survives a failover only together with the earlier writes. Calls must not overlap. */
  commit(commit: Commit, obsoleteNs: string | undefined, send: SendCommit): Promise<void> {
    const { checkpoint, writes, finish } = commit;
    if (!checkpoint && !writes && !finish) return this.#commitEmpty(commit, send);
    const earlier = this.#blockerOf([]);
    if (earlier) return earlier.then(() => this.commit(commit, obsoleteNs, send));
    if (obsoleteNs === "") {
      this.#latest.clear();
      this.#answers = this.#beforeEmptyCommit = [];
    }
    if (obsoleteNs !== undefined) this.#saved.removeNamespace(obsoleteNs);
    if (writes) this.#saved.remove(writes);
    const inUse = finish?.status === "succeeded" ? [] : this.#saved.list();
    if (inUse.length === 0) return send(commit);
    return totalBytes(inUse) > maxRepeatedBytes
      ? this.#commitAfterCheck(commit, inUse, send)
      : this.#commitRepeating(commit, inUse, send);
  }

  async #commitEmpty(commit: Commit, send: SendCommit): Promise<void> {
    this.#beforeEmptyCommit = this.#saved.list();
    await Promise.allSettled(this.#requests);
    await send(commit);
  }

  /** Only the keys of results are checked, so the other writes are stored again. */
  async #commitAfterCheck(commit: Commit, inUse: readonly TaskWrites[], send: SendCommit): Promise<void> {
    const unchecked = inUse.filter((write) => !isDone(write) || this.#answers.includes(write));
    for (const batch of splitIntoBatches(unchecked)) {
      while (this.#blockerOf([])) await this.#blockerOf([]);
      const check = this.#sendOrRepair(this.#saved.selectCurrent(batch), [...this.#latest]);
      await this.#blockReplacements(check);
    }
    await send(commit);
    this.#saved.remove(this.#saved.selectCurrent(this.#beforeEmptyCommit));
  }

  async #commitRepeating(commit: Commit, inUse: readonly TaskWrites[], send: SendCommit): Promise<void> {
    await this.#blockReplacements(send({ ...commit, writes: [...inUse, ...(commit.writes ?? [])] }));
    this.#saved.remove(this.#saved.selectCurrent(inUse));
  }

  #blockReplacements(request: Promise<void>): Promise<void> {
    const settled = request.finally(() => {
      this.#repeatingCommit = undefined;
    });
    this.#repeatingCommit = Promise.allSettled([settled]);
    return settled;
  }

  #blockerOf(writes: readonly TaskWrites[]): Promise<unknown> | undefined {
    const mayOvertake = this.#repeatingCommit && writes.some((write) => this.#saved.find(write));
    return this.#repair ?? this.#exclusiveRequest ?? (mayOvertake ? this.#repeatingCommit : undefined);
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
    for (const writes of splitIntoBatches(this.#saved.list())) await this.#send({ writes });
  }
}

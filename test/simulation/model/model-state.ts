/** What the clients in one model run know from their requests and results. */

import { isTerminal, type RunRecord, type RunSpec } from "../../../src/run/run-record.ts";
import type { Claimer } from "../../../src/run/store/thread-claim-types.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import type { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Claim, Commit } from "../../../src/storage/checkpoint/saver.ts";
import type { Dice } from "./dice.ts";

export class ModelState {
  readonly prefix: string;
  readonly threads: readonly string[];
  readonly specs: RunSpec[] = [];
  readonly claims: Claim[] = [];
  readonly commits: Commit[] = [];
  /** The claimer sent with each admission, by run ID. Undefined if the store cannot admit and claim in one step. */
  readonly claimers: Map<string, Claimer> | undefined;
  /** One of the candidate reference stores. Requests are generated from its contents. */
  reference: MemorySaver;
  #store: MemoryStore;
  #count = 0;

  constructor(prefix: string, store: MemoryStore, admitsForClaimers: boolean) {
    this.prefix = prefix;
    this.claimers = admitsForClaimers ? new Map() : undefined;
    this.threads = ["a", "b", "c"].map((name) => `${prefix}${name}`);
    this.#store = store;
    this.reference = new MemorySaver({ store });
  }

  setReference(store: MemoryStore): void {
    this.#store = store;
    this.reference = new MemorySaver({ store });
  }

  /** Returns a unique name that is the same when the operations are replayed. */
  uniqueName(what: string): string {
    this.#count += 1;
    return `${this.prefix}${what}-${this.#count}`;
  }

  recordClaim(claim: Claim): void {
    const { nonce, epoch } = claim.fence;
    if (!this.claims.some(({ fence }) => fence.nonce === nonce && fence.epoch === epoch)) this.claims.push(claim);
  }

  /** Picks a thread, favoring the first to cause contention. */
  pickThread(dice: Dice): string {
    return this.threads[dice.pick([0, 0, 0, 1, 1, 2])]!;
  }

  /** Picks a run, usually an active one, or a finished one with `preferFinished`. */
  async pickRun(dice: Dice, preferFinished = false): Promise<RunRecord | undefined> {
    const all: RunRecord[] = [];
    for (const { runId } of this.specs.toReversed()) {
      const record = await this.reference.getRun(runId);
      if (record) all.push(record);
    }
    const wanted = all.filter(({ state, active }) => (preferFinished ? isTerminal(state.status) : active));
    const candidates = dice.oneIn(8) || wanted.length === 0 ? all : wanted;
    return candidates.length === 0 ? undefined : dice.pick(candidates);
  }

  /** Picks a claim, usually a valid one. */
  pickClaim(dice: Dice): Claim | undefined {
    const valid = this.threads.flatMap((threadId) => this.currentClaim(threadId) ?? []);
    const list = dice.oneIn(5) || valid.length === 0 ? this.claims.toReversed() : valid;
    return list.length === 0 ? undefined : dice.pick(list);
  }

  currentClaim(threadId: string): Claim | undefined {
    const thread = this.#store.threads.get(threadId);
    return this.claims.find(
      ({ fence }) => fence.threadId === threadId && fence.nonce === thread?.nonce && fence.epoch === thread.epoch,
    );
  }

  /** Picks a thread, usually an idle one with a history. */
  pickIdleThread(dice: Dice): string {
    const idle = this.threads.filter((threadId) => {
      const thread = this.#store.threads.get(threadId);
      return thread && thread.activeRun === null && thread.head.seq > 1;
    });
    return dice.oneIn(5) || idle.length === 0 ? this.pickThread(dice) : dice.pick(idle);
  }

  async activeRun(threadId: string): Promise<RunRecord | undefined> {
    const runId = this.#store.threads.get(threadId)?.activeRun;
    return runId ? this.reference.getRun(runId) : undefined;
  }
}

/** What the clients in one model run know from their requests and results. */
import { MemorySaver } from "../../../src/checkpoint/memory/memory-saver.ts";
import type { MemoryStore } from "../../../src/checkpoint/memory/memory-store.ts";
import type { Claim, Commit } from "../../../src/checkpoint/saver.ts";
import { isTerminal, type RunRecord, type RunSpec } from "../../../src/run/record.ts";
import type { Claimer } from "../../../src/run/store/thread-claim.ts";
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

  refer(store: MemoryStore): void {
    this.#store = store;
    this.reference = new MemorySaver({ store });
  }

  /** Returns a unique name that is the same when the operations are replayed. */
  fresh(what: string): string {
    this.#count += 1;
    return `${this.prefix}${what}-${this.#count}`;
  }

  learn(claim: Claim): void {
    const { nonce, epoch } = claim.fence;
    if (!this.claims.some(({ fence }) => fence.nonce === nonce && fence.epoch === epoch)) this.claims.push(claim);
  }

  /** Picks a thread, favoring the first to cause contention. */
  thread(dice: Dice): string {
    return this.threads[dice.of([0, 0, 0, 1, 1, 2])]!;
  }

  /** Picks a run, usually an active one, or a finished one with `preferFinished`. */
  async run(dice: Dice, over = false): Promise<RunRecord | undefined> {
    const all: RunRecord[] = [];
    for (const { runId } of this.specs.toReversed()) {
      const record = await this.reference.getRun(runId);
      if (record) all.push(record);
    }
    const wanted = all.filter(({ state, active }) => (over ? isTerminal(state.status) : active));
    const among = dice.oneIn(8) || wanted.length === 0 ? all : wanted;
    return among.length === 0 ? undefined : dice.of(among);
  }

  /** Picks a claim, usually a valid one. */
  claim(dice: Dice): Claim | undefined {
    const good = this.threads.flatMap((threadId) => this.inForce(threadId) ?? []);
    const list = dice.oneIn(5) || good.length === 0 ? this.claims.toReversed() : good;
    return list.length === 0 ? undefined : dice.of(list);
  }

  inForce(threadId: string): Claim | undefined {
    const thread = this.#store.threads.get(threadId);
    return this.claims.find(
      ({ fence }) => fence.threadId === threadId && fence.nonce === thread?.nonce && fence.epoch === thread.epoch,
    );
  }

  /** Picks a thread, usually an idle one with a history. */
  idleThread(dice: Dice): string {
    const idle = this.threads.filter((threadId) => {
      const thread = this.#store.threads.get(threadId);
      return thread && thread.activeRun === null && thread.head.seq > 1;
    });
    return dice.oneIn(5) || idle.length === 0 ? this.thread(dice) : dice.of(idle);
  }

  async activeRun(threadId: string): Promise<RunRecord | undefined> {
    const runId = this.#store.threads.get(threadId)?.activeRun;
    return runId ? this.reference.getRun(runId) : undefined;
  }
}

/** Promotes a lagging replica again and again: the store loses its latest writes, while every process keeps its memory. */

import { MemoryMailbox } from "../../../src/storage/checkpoint/memory/memory-mailbox.ts";
import type { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";
import { interceptSaver } from "../../support/faults/intercept-saver.ts";
import type { SimCluster } from "./simulated-cluster.ts";

const maxLagMs = 1_000;
/** The protocol assumes that one operation meets at most one failover. */
const minGapMs = 1_500;
const firstByMs = 10_000;

/** Returns a function that takes the store back to its current state. */
export function snapshotStore(store: MemoryStore): () => void {
  const members = [...store.members];
  const restore = snapshotShard(store, () => true);
  return () => {
    restore();
    store.members.clear();
    for (const [id, beat] of members) store.members.set(id, beat);
  };
}

/** In Redis Cluster a thread and its runs share a shard, and so do all documents. This name stands for those. */
export const documentsTag = "{documents}";

/** Like `snapshotStore`, for the one shard that holds the given threads. */
export function snapshotShard(store: MemoryStore, isOnShard: (threadId: string) => boolean): () => void {
  const { threads, runs, documents } = store;
  const maps: Map<string, unknown>[] = [threads, runs, documents];
  const select = () => [
    [...threads].filter(([threadId]) => isOnShard(threadId)),
    [...runs].filter(([, { spec }]) => isOnShard(spec.threadId)),
    isOnShard(documentsTag) ? [...documents] : [],
  ];
  // One clone keeps the references from runs to their threads.
  const copies = structuredClone(select());
  return () => {
    const current = select();
    for (const [runId] of current[1]!) store.deleteRun(runs.get(runId)!);
    current.forEach((entries, index) => {
      for (const [key] of entries) maps[index]!.delete(key);
      for (const [key, value] of copies[index]!) maps[index]!.set(key, value);
    });
    // A clone has no methods, and is not in the store's index of due times.
    for (const { mailbox } of threads.values()) if (mailbox) Object.setPrototypeOf(mailbox, MemoryMailbox.prototype);
    for (const run of [...runs.values()]) store.setState(run, run.state);
  };
}

export class StoreFailovers {
  count = 0;
  /** The runs that have a child whose admission was lost twice, so that two failovers have met one operation. */
  readonly parentsOfTwiceLostChildren: Set<string> = new Set();
  readonly #lostRunIds: Set<string> = new Set();
  readonly #world: SimCluster;
  #lag: { readonly restore: () => void; readonly promoted: PromiseWithResolvers<void>; calls: number } | undefined;
  #nextAtMs = 0;

  /**
   * Replication stops at a random store call, and the replica takes over a few calls later, in mid-operation.
   *
   * @param isLikePostgres Whether the store has an incarnation.
   */
  constructor(world: SimCluster, untilMs: number, isLikePostgres = false) {
    const { sim } = world;
    this.#world = world;
    // The checker's rules assume that stored data never goes back.
    world.checker.onStoreCall = () => {};
    const open = world.open;
    world.open = () =>
      interceptSaver(isLikePostgres ? this.#likePostgres(open()) : open(), (method, _args, call) => {
        if (this.#lag && --this.#lag.calls < 0) this.#promote();
        else if (
          !this.#lag &&
          isWrite(method) &&
          sim.nowMs >= this.#nextAtMs &&
          sim.nowMs < untilMs &&
          // A short scenario has few writes, and must not end without any failover.
          (sim.chance(0.08) || (this.count === 0 && sim.nowMs > firstByMs))
        )
          this.#stopReplication();
        return call();
      });
  }

  /** Resolves once no failover can lose what has been written so far. */
  replicated(): Promise<void> {
    return this.#lag?.promoted.promise ?? Promise.resolve();
  }

  #likePostgres(saver: Saver): Saver {
    return overrideMethods<Saver>(saver, { readIncarnation: async () => String(this.count) });
  }

  #stopReplication(): void {
    const { sim, store } = this.#world;
    const calls = Math.floor(sim.between(0, sim.pick([2, 8, 40, 200])));
    const lag = { restore: snapshotStore(store), promoted: Promise.withResolvers<void>(), calls };
    this.#lag = lag;
    sim.note("replication stops");
    sim.after(maxLagMs, () => this.#lag === lag && this.#promote());
  }

  #promote(): void {
    const { sim, store } = this.#world;
    const specs = [...store.runs.values()].map(({ spec }) => spec);
    this.#lag!.restore();
    for (const { runId, parent } of specs.filter((spec) => !store.runs.has(spec.runId))) {
      if (parent && this.#lostRunIds.has(runId)) this.parentsOfTwiceLostChildren.add(parent.runId);
      this.#lostRunIds.add(runId);
    }
    this.#lag!.promoted.resolve();
    this.#lag = undefined;
    this.#nextAtMs = sim.nowMs + minGapMs;
    this.count++;
    sim.note("the replica is promoted");
  }
}

function isWrite(method: string): boolean {
  return /^(?:admit|claim|commit|putWrites|putDocument|deleteDocument|updateRun|wake|send|replaceRun)$/.test(method);
}

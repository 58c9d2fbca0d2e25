/** Promotes a lagging replica again and again: the store loses its latest writes, while every process keeps its memory. */

import type { DocumentPut } from "../../../src/run/store/document-store-interface.ts";
import type { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Saver, WriteResult } from "../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";
import type { SimCluster } from "./simulated-cluster.ts";

const maxLagMs = 1_000;
/** The protocol assumes that one operation meets at most one failover. */
const minGapMs = 1_500;
const firstByMs = 10_000;

/** Returns a function that takes the store back to its current state. */
export function snapshotStore({ threads, runs, members, documents }: MemoryStore): () => void {
  const maps: Map<string, unknown>[] = [threads, runs, members, documents];
  const copies = structuredClone(maps);
  return () =>
    maps.forEach((map, index) => {
      map.clear();
      for (const [key, value] of copies[index]!) map.set(key, value);
    });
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
  return () =>
    select().forEach((entries, index) => {
      for (const [key] of entries) maps[index]!.delete(key);
      for (const [key, value] of copies[index]!) maps[index]!.set(key, value);
    });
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
   * @param isLikePostgres Whether the store has an incarnation, and writes documents in its fenced writes.
   */
  constructor(world: SimCluster, untilMs: number, isLikePostgres = false) {
    const { sim } = world;
    this.#world = world;
    // The checker's rules assume that stored data never goes back.
    world.checker.onStoreCall = () => {};
    const open = world.open;
    world.open = () =>
      new Proxy(isLikePostgres ? this.#likePostgres(open()) : open(), {
        get: (target, key) => {
          const value = Reflect.get(target, key, target) as unknown;
          if (typeof value !== "function") return value;
          return (...args: unknown[]) => {
            if (this.#lag && --this.#lag.calls < 0) this.#promote();
            else if (
              !this.#lag &&
              isWrite(key) &&
              sim.nowMs >= this.#nextAtMs &&
              sim.nowMs < untilMs &&
              // A short scenario has few writes, and must not end without any failover.
              (sim.chance(0.08) || (this.count === 0 && sim.nowMs > firstByMs))
            )
              this.#stopReplication();
            return value.apply(target, args);
          };
        },
      });
  }

  /** Resolves once no failover can lose what has been written so far. */
  replicated(): Promise<void> {
    return this.#lag?.promoted.promise ?? Promise.resolve();
  }

  /** No simulated event falls between a fenced write and its documents. */
  #likePostgres(saver: Saver): Saver {
    const { documents } = this.#world.store;
    const put = async (results: readonly WriteResult[], groups: readonly (readonly DocumentPut[])[]) => {
      for (const document of groups.filter((_, index) => results[index]!.ok).flat())
        if ((documents.get(document.key)?.version ?? null) === document.expected) await saver.putDocument(document);
      return results;
    };
    return overrideMethods<Saver>(saver, {
      writesDocuments: true,
      readIncarnation: async () => String(this.count),
      commit: async (batch) =>
        put(
          await saver.commit(batch),
          batch.map(({ newDocuments = [] }) => newDocuments),
        ),
      putWrites: async (batch) =>
        put(
          await saver.putWrites(batch),
          batch.map(({ replaceDocument }) => (replaceDocument ? [replaceDocument] : [])),
        ),
    });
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

function isWrite(method: string | symbol): boolean {
  return /^(?:admit|claim|commit|putWrites|putDocument|deleteDocument|updateRun)$/.test(String(method));
}

/**
 * What a `DeltaChannel` needs of older checkpoints: it has its value in none but a few, and is rebuilt from the writes in
 * between. The store knows nothing of that, and would let them go.
 */
import type { SerializerProtocol } from "@langchain/langgraph-checkpoint";
import { isTask } from "../../src/checkpoint/prune.ts";
import type { Checkpoint, Saver } from "../../src/checkpoint/saver.ts";
import type { RunRecord } from "../../src/run/record.ts";
import { metadataOf, versionsOf } from "./entry.ts";
import { usedNamespaces } from "./list.ts";

const pageSize = 50;

/** The newest checkpoints of a thread can do without what was committed before this wall-clock time. */
export async function neededSince(saver: Saver, serde: SerializerProtocol, threadId: string): Promise<number> {
  let sinceMs = Number.POSITIVE_INFINITY;
  for await (const ns of openNamespaces(saver, threadId)) {
    const needs = new Needs(serde);
    let isNewest = true;
    for await (const checkpoint of newestFirst(saver, threadId, ns)) {
      if (await needs.pass(checkpoint, isNewest)) sinceMs = Math.min(sinceMs, checkpoint.atMs ?? 0);
      if (needs.isEmpty) break;
      isNewest = false;
    }
  }
  return sinceMs;
}

/** All but those of calls that were over before the run of the current checkpoint began: nothing goes on from them. */
async function* openNamespaces(saver: Saver, threadId: string): AsyncGenerator<string> {
  for await (const ns of usedNamespaces(saver, threadId)) if (!isTask(ns)) yield ns;
  for await (const ns of usedNamespaces(saver, threadId, await beforeLastRun(saver, threadId)))
    if (isTask(ns)) yield ns;
}

/** The last commit of the thread's own that an earlier run made than that of its current checkpoint; 0 for none. */
async function beforeLastRun(saver: Saver, threadId: string): Promise<number> {
  let last: string | undefined;
  for await (const { runId, seq } of newestFirst(saver, threadId, "")) {
    last ??= runId;
    if (runId !== last) return seq;
  }
  return 0;
}

/** True where a checkpoint that would stay without the run is made of one that would go with it. */
export async function isNeeded(saver: Saver, serde: SerializerProtocol, { spec, state }: RunRecord): Promise<boolean> {
  const { threadId, runId } = spec;
  for await (const ns of usedNamespaces(saver, threadId, state.claimSeq ?? 0)) {
    const [own] = await saver.list({ threadId, ns, runId, limit: 1 });
    if (!own || !(await deltasOf(own.checkpoint, serde))) continue;
    const needs = new Needs(serde);
    let isNewest = true;
    for await (const checkpoint of newestFirst(saver, threadId, ns)) {
      if (checkpoint.seq <= (state.claimSeq ?? 0)) break;
      const stays = isNewest || checkpoint.runId !== runId;
      if ((await needs.pass(checkpoint, stays)) && !stays) return true;
      isNewest = false;
    }
  }
  return false;
}

/** Passed through a namespace's checkpoints, newest first: children before their parents. */
class Needs {
  readonly #serde: SerializerProtocol;
  /** Channels that are to be found, by the checkpoint where they are looked for next. */
  readonly #open: Map<string, ReadonlySet<string>> = new Map();

  constructor(serde: SerializerProtocol) {
    this.#serde = serde;
  }

  get isEmpty(): boolean {
    return this.#open.size === 0;
  }

  /** Resolves with whether a later one needs this one. `stays`: its own channels are to be found, too. */
  async pass(checkpoint: Checkpoint, stays: boolean): Promise<boolean> {
    const { checkpointId, parentId, versions } = checkpoint;
    const asked = this.#open.get(checkpointId);
    this.#open.delete(checkpointId);
    const own = stays ? ((await deltasOf(checkpoint, this.#serde)) ?? []) : [];
    const open = [...(asked ?? []), ...own].filter((channel) => !Object.hasOwn(versions, channel));
    if (parentId !== null && open.length > 0) {
      this.#open.set(parentId, new Set([...(this.#open.get(parentId) ?? []), ...open]));
    }
    return asked !== undefined;
  }
}

interface DeltaMetadata {
  /** Of each `DeltaChannel` that has changed since its value was last stored. */
  readonly counters_since_delta_snapshot?: Readonly<Record<string, unknown>>;
  readonly delta_writes_versioned?: boolean;
}

/** Undefined for a graph without a `DeltaChannel`. */
async function deltasOf(checkpoint: Checkpoint, serde: SerializerProtocol): Promise<readonly string[] | undefined> {
  const metadata = (await metadataOf(checkpoint, serde)) as DeltaMetadata;
  const { counters_since_delta_snapshot: counters, delta_writes_versioned: isVersioned } = metadata;
  if (!counters && !isVersioned) return undefined;
  const versions = versionsOf(checkpoint);
  // One that was never written has no version, where all have one.
  return Object.keys(counters ?? {}).filter((channel) => !isVersioned || Object.hasOwn(versions, channel));
}

async function* newestFirst(saver: Saver, threadId: string, ns: string): AsyncGenerator<Checkpoint> {
  // Most threads have no such channel, and are not read beyond the first.
  const newest = await saver.get(threadId, ns);
  if (!newest) return;
  yield newest.checkpoint;
  for (let before = newest.checkpoint.checkpointId; ; ) {
    const page = await saver.list({ threadId, ns, before, limit: pageSize });
    for (const { checkpoint } of page) yield checkpoint;
    if (page.length < pageSize) return;
    before = page.at(-1)!.checkpoint.checkpointId;
  }
}

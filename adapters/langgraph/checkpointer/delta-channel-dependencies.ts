/**
 * Finds the old checkpoints that a `DeltaChannel` depends on. Such a channel stores its full value only occasionally
 * and is rebuilt from the writes since then. The store does not know this, and would prune those writes.
 */
import type { SerializerProtocol } from "@langchain/langgraph-checkpoint";
import type { RunRecord } from "../../../src/run/run-record.ts";
import { isLangGraphTaskNamespace } from "../../../src/storage/checkpoint/prune-plan.ts";
import type { Checkpoint, Saver } from "../../../src/storage/checkpoint/saver.ts";
import { readMetadata, readVersions } from "../codec/checkpoint.ts";
import { listNamespaces } from "./list-checkpoints.ts";

const pageSize = 50;

/**
 * Returns the wall-clock time of the oldest ancestor that the latest checkpoints depend on, or infinity if there is
 * none.
 */
export async function oldestDependencyMs(saver: Saver, serde: SerializerProtocol, threadId: string): Promise<number> {
  let sinceMs = Number.POSITIVE_INFINITY;
  for await (const ns of resumableNamespaces(saver, threadId)) {
    const tracker = new DependencyTracker(serde);
    let isNewest = true;
    for await (const checkpoint of newestFirst(saver, threadId, ns)) {
      if (await tracker.visit(checkpoint, isNewest)) sinceMs = Math.min(sinceMs, checkpoint.atMs ?? 0);
      if (tracker.isEmpty) break;
      isNewest = false;
    }
  }
  return sinceMs;
}

/**
 * Yields the namespaces that may still be resumed, which excludes subgraph calls that finished before the latest run.
 */
async function* resumableNamespaces(saver: Saver, threadId: string): AsyncGenerator<string> {
  for await (const ns of listNamespaces(saver, threadId)) if (!isLangGraphTaskNamespace(ns)) yield ns;
  for await (const ns of listNamespaces(saver, threadId, await seqBeforeLatestRun(saver, threadId)))
    if (isLangGraphTaskNamespace(ns)) yield ns;
}

/**
 * Returns the number of the last root commit before the run that wrote the current checkpoint, or 0 if there is none.
 */
async function seqBeforeLatestRun(saver: Saver, threadId: string): Promise<number> {
  let last: string | undefined;
  for await (const { runId, seq } of newestFirst(saver, threadId, "")) {
    last ??= runId;
    if (runId !== last) return seq;
  }
  return 0;
}

/** Returns true if deleting the run would remove a checkpoint that a remaining checkpoint depends on. */
export async function hasDependentCheckpoints(
  saver: Saver,
  serde: SerializerProtocol,
  { spec, state }: RunRecord,
): Promise<boolean> {
  const { threadId, runId } = spec;
  for await (const ns of listNamespaces(saver, threadId, state.claimSeq ?? 0)) {
    const [runCheckpoint] = await saver.list({ threadId, ns, runId, limit: 1 });
    if (!runCheckpoint || !(await readDeltaChannels(runCheckpoint.checkpoint, serde))) continue;
    const tracker = new DependencyTracker(serde);
    let isNewest = true;
    for await (const checkpoint of newestFirst(saver, threadId, ns)) {
      if (checkpoint.seq <= (state.claimSeq ?? 0)) break;
      const isRetained = isNewest || checkpoint.runId !== runId;
      if ((await tracker.visit(checkpoint, isRetained)) && !isRetained) return true;
      isNewest = false;
    }
  }
  return false;
}

/** Follows delta dependencies through the checkpoints of one namespace, which must be visited newest first. */
class DependencyTracker {
  readonly #serde: SerializerProtocol;
  /** Channels whose full value has not been found yet, keyed by the next checkpoint to search. */
  readonly #unresolved: Map<string, ReadonlySet<string>> = new Map();

  constructor(serde: SerializerProtocol) {
    this.#serde = serde;
  }

  get isEmpty(): boolean {
    return this.#unresolved.size === 0;
  }

  /**
   * Returns true if a newer checkpoint depends on this one. If `isRetained`, also tracks this checkpoint's own
   * dependencies.
   */
  async visit(checkpoint: Checkpoint, isRetained: boolean): Promise<boolean> {
    const { checkpointId, parentId, versions } = checkpoint;
    const required = this.#unresolved.get(checkpointId);
    this.#unresolved.delete(checkpointId);
    const ownChannels = isRetained ? ((await readDeltaChannels(checkpoint, this.#serde)) ?? []) : [];
    const unresolved = [...(required ?? []), ...ownChannels].filter((channel) => !Object.hasOwn(versions, channel));
    if (parentId !== null && unresolved.length > 0) {
      this.#unresolved.set(parentId, new Set([...(this.#unresolved.get(parentId) ?? []), ...unresolved]));
    }
    return required !== undefined;
  }
}

interface DeltaMetadata {
  /** Has an entry for each `DeltaChannel` that changed since its full value was last stored. */
  readonly counters_since_delta_snapshot?: Readonly<Record<string, unknown>>;
  readonly delta_writes_versioned?: boolean;
}

/** Returns the delta channels that need ancestor writes, or undefined if the graph has no `DeltaChannel`. */
async function readDeltaChannels(
  checkpoint: Checkpoint,
  serde: SerializerProtocol,
): Promise<readonly string[] | undefined> {
  const metadata = (await readMetadata(checkpoint, serde)) as DeltaMetadata;
  const { counters_since_delta_snapshot: counters, delta_writes_versioned: isVersioned } = metadata;
  if (!counters && !isVersioned) return undefined;
  const versions = readVersions(checkpoint);
  // When delta writes are versioned, a channel without a version was never written.
  return Object.keys(counters ?? {}).filter((channel) => !isVersioned || Object.hasOwn(versions, channel));
}

async function* newestFirst(saver: Saver, threadId: string, ns: string): AsyncGenerator<Checkpoint> {
  // Read the latest checkpoint alone first, because most threads have no delta channel and need no more.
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

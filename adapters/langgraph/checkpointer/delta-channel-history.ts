/**
 * Loads the data that rebuilds a `DeltaChannel`: its writes in each ancestor checkpoint, back to the nearest full
 * value.
 */

import type { RunnableConfig } from "@langchain/core/runnables";
import {
  type CheckpointPendingWrite,
  type DeltaChannelHistory,
  getCheckpointId,
  type SerializerProtocol,
} from "@langchain/langgraph-checkpoint";
import { LRUCache } from "lru-cache";
import { AgentmaticError } from "../../../src/errors.ts";
import { fromCompanionId } from "../../../src/run/store/langgraph-thread-ids.ts";
import { unpackValue } from "../../../src/storage/checkpoint/langgraph/channel-value-codec.ts";
import { encodeNamespace } from "../../../src/storage/checkpoint/langgraph/namespace-encoding.ts";
import type { Saver, StoredCheckpoint } from "../../../src/storage/checkpoint/saver.ts";
import { readChannels } from "../codec/checkpoint.ts";
import { deserializeValue } from "../codec/deserialize-value.ts";
import { readPendingWrites } from "../codec/pending-writes.ts";
import { toStoredThreadId } from "../codec/stored-thread-id.ts";

/** Ancestors are read in pages, because most of them are consecutive checkpoints. */
const pageSize = 50;

/** A small limit is enough, because LangGraph requests a checkpoint's history right after reading it. */
const maxRememberedCheckpoints = 4_096;

/**
 * Remembers the checkpoints returned to LangGraph, to distinguish one that was deleted since (an error) from one that
 * never existed (an empty history).
 */
export class ReturnedCheckpoints {
  readonly #keys: LRUCache<string, true> = new LRUCache({
    maxSize: maxRememberedCheckpoints,
    sizeCalculation: () => 1,
  });

  add(config: RunnableConfig): void {
    this.#keys.set(keyOf(config), true);
  }

  has(config: RunnableConfig): boolean {
    return this.#keys.has(keyOf(config));
  }
}

function keyOf(config: RunnableConfig): string {
  const { thread_id: threadId, checkpoint_ns: ns = "" } = config.configurable ?? {};
  return [threadId, ns, getCheckpointId(config)].join("\0");
}

/** @throws `Conflict` if the checkpoint is deleted during the read, because a partial history would look complete. */
export async function loadDeltaHistory(
  saver: Saver,
  serde: SerializerProtocol,
  config: RunnableConfig,
  channels: readonly string[],
  mustExist: boolean,
): Promise<Record<string, DeltaChannelHistory>> {
  const threadId = config.configurable?.thread_id;
  const blocks = new Map<string, CheckpointPendingWrite[][]>(channels.map((channel) => [channel, []]));
  const seeds = new Map<string, unknown>();
  const unresolved = new Set(channels);
  if (threadId !== undefined && unresolved.size > 0) {
    const location = [toStoredThreadId(threadId), encodeNamespace(config.configurable?.checkpoint_ns)] as const;
    for await (const ancestor of ancestors(saver, ...location, getCheckpointId(config) || undefined, mustExist)) {
      for (const channel of unresolved) {
        const writes = await readPendingWrites(ancestor.writes, serde, (name) => name === channel);
        if (writes.length > 0) blocks.get(channel)!.unshift(writes);
      }
      const stored = readChannels(ancestor.checkpoint).channels;
      for (const channel of [...unresolved]) {
        const found = stored.get(channel);
        if (!found) continue;
        seeds.set(channel, await deserializeValue(serde, unpackValue(found.packed, channel), `channel ${channel}`));
        unresolved.delete(channel);
      }
      if (unresolved.size === 0) break;
    }
  }
  const histories = channels.map((channel): [string, DeltaChannelHistory] => {
    const writes = blocks.get(channel)!.flat();
    return [channel, seeds.has(channel) ? { writes, seed: seeds.get(channel) } : { writes }];
  });
  return Object.fromEntries(histories);
}

/** Yields the checkpoint's ancestors, nearest first. */
async function* ancestors(
  saver: Saver,
  threadId: string,
  ns: string,
  checkpointId: string | undefined,
  mustExist: boolean,
): AsyncGenerator<StoredCheckpoint> {
  let page = new Map<string, StoredCheckpoint>();
  const target = await saver.get(threadId, ns, checkpointId);
  if (!target && mustExist) throw concurrentDeletionError(threadId);
  if (!target) return;
  let child = target.checkpoint;
  while (child.parentId !== null) {
    let parent = page.get(child.parentId);
    if (!parent) {
      const before = child.checkpointId;
      const read = await saver.list({ threadId, ns, before, limit: pageSize });
      page = new Map(read.map((found) => [found.checkpoint.checkpointId, found]));
      // The parent of a fork may be older than this page.
      parent = page.get(child.parentId) ?? (await saver.get(threadId, ns, child.parentId));
    }
    // A missing parent is normal after pruning. It is an error only if the target checkpoint has also disappeared.
    if (!parent && !(await saver.get(threadId, ns, target.checkpoint.checkpointId)))
      throw concurrentDeletionError(threadId);
    if (!parent) return;
    yield parent;
    child = parent.checkpoint;
  }
}

function concurrentDeletionError(threadId: string): AgentmaticError {
  return new AgentmaticError(
    "Conflict",
    `Thread ${fromCompanionId(threadId)} was deleted or pruned while its history was being read. Read the state again.`,
  );
}

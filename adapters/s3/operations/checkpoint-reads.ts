/** Implements the saver's reads of checkpoints, namespaces and raw commits. */

import { pageOf } from "../../../src/storage/checkpoint/code-point-order.ts";
import type {
  CheckpointQuery,
  CommitsQuery,
  NamespaceQuery,
  StoredCheckpoint,
  StoredCommit,
} from "../../../src/storage/checkpoint/saver.ts";
import { type CommitEntry, checkpointKey, namespaceKey } from "../format/log-entries.ts";
import type { ThreadHeadObject } from "../format/thread-head-object.ts";
import { type HistoryReader, retryIfRewritten } from "../history/history-reader.ts";
import { unpackCommit } from "../history/payloads.ts";
import type { StoreContext } from "../store-context.ts";

export function get(
  { heads, reader }: StoreContext,
  threadId: string,
  ns: string,
  checkpointId: string | undefined,
): Promise<StoredCheckpoint | undefined> {
  return retryIfRewritten(threadId, async () => {
    const thread = await heads.read(threadId);
    const entry = thread && (await entryOf(reader, thread, ns, checkpointId));
    return entry && (await reader.checkpoints(thread, [entry]))[0];
  });
}

async function entryOf(
  reader: HistoryReader,
  thread: ThreadHeadObject,
  ns: string,
  checkpointId: string | undefined,
): Promise<CommitEntry | undefined> {
  if (checkpointId !== undefined) return reader.find(thread, ns, checkpointId);
  if (ns !== "") return reader.newest(thread, ns);
  const { rootSeq } = thread;
  return rootSeq === 0 ? undefined : (await reader.bySeq(thread, new Set([rootSeq]))).get(rootSeq);
}

export function list(
  { heads, reader }: StoreContext,
  { threadId, ns = "", before, runId, limit }: CheckpointQuery,
): Promise<readonly StoredCheckpoint[]> {
  return retryIfRewritten(threadId, async () => {
    const thread = await heads.read(threadId);
    if (!thread) return [];
    const from = before === undefined ? undefined : await reader.find(thread, ns, before);
    if (before !== undefined && !from) return [];
    const beforePos = from?.pos ?? thread.nextPos;
    const found: CommitEntry[] = [];
    for await (const part of reader.scan(thread, { beforePos, keys: [namespaceKey(ns)] })) {
      for (const entry of part.toReversed()) {
        if (entry.kind !== "commit" || entry.hollow || entry.ns !== ns || entry.pos >= beforePos) continue;
        if (found.length < limit && (runId === undefined || entry.runId === runId)) found.push(entry);
      }
      if (found.length === limit) break;
    }
    return reader.checkpoints(thread, found);
  });
}

export function namespaces(
  { heads, reader }: StoreContext,
  { threadId, afterSeq, after, limit }: NamespaceQuery,
): Promise<readonly string[]> {
  return retryIfRewritten(threadId, async () => {
    const thread = await heads.read(threadId);
    const found = new Set<string>();
    if (!thread) return [];
    for await (const part of reader.scan(thread, { fromSeq: afterSeq + 1 })) {
      for (const entry of part) if (isLater(entry, afterSeq) && !entry.hollow) found.add(entry.ns);
    }
    return pageOf(found, after, limit);
  });
}

export function commits(
  { heads, reader }: StoreContext,
  { threadId, afterSeq, limit }: CommitsQuery,
): Promise<readonly StoredCommit[]> {
  return retryIfRewritten(threadId, async () => {
    const thread = await heads.read(threadId);
    if (!thread) return [];
    const pages = await reader.oldestFirst(thread, { fromSeq: afterSeq + 1 });
    const found: CommitEntry[] = [];
    for (const page of pages) {
      if (found.length >= limit) break;
      found.push(...(await reader.page(page)).filter((entry) => isLater(entry, afterSeq)));
    }
    found.push(...thread.tail.filter((entry) => isLater(entry, afterSeq)));
    const entries = found.slice(0, limit);
    const visible = entries.filter(({ hollow }) => !hollow);
    const writes = await reader.writesOf(thread, visible);
    return Promise.all(
      entries.map(async (entry) => {
        const { kind: _kind, pos: _pos, seq, epoch, hollow, data, ...metadata } = entry;
        const { values, changes, body } = unpackCommit((await reader.bytes(data)).slice());
        const withChanges = Object.keys(changes).length > 0 ? { changes } : {};
        const checkpoint = { ...metadata, values, ...withChanges, body: body.slice() };
        return { seq, epoch, hollow, checkpoint, writes: hollow ? [] : (writes.get(checkpointKey(entry)) ?? []) };
      }),
    );
  });
}

function isLater(entry: { readonly kind: string }, afterSeq: number): entry is CommitEntry {
  return entry.kind === "commit" && (entry as CommitEntry).seq > afterSeq;
}

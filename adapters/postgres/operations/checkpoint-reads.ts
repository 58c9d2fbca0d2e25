/** Reads checkpoints and raw commits, and lists the threads and namespaces that have them. */

import {
  type CheckpointQuery,
  type CommitsQuery,
  checkpointQueryMax,
  type NamespaceQuery,
  type ReadHint,
  type StoredCheckpoint,
  type StoredCommit,
  type ThreadHead,
  type ThreadsQuery,
  threadQueryMax,
} from "../../../src/storage/checkpoint/saver.ts";
import { checkLimit } from "../../../src/storage/checkpoint/store-errors.ts";
import { toCachedCommits, toCheckpoints } from "../sql/checkpoint-reads.ts";
import { toCommits } from "../sql/list-commits.ts";
import { checkpointSize } from "../sql/result-size.ts";
import { nameRow, toHead } from "../sql/rows.ts";
import { headFields } from "../sql/statements.ts";
import { checkText, checkTexts } from "../sql/validate-values.ts";
import type { StoreContext } from "../store-context.ts";
import type { CommitCache } from "./commit-cache.ts";

export async function head(store: StoreContext, threadId: string): Promise<ThreadHead | undefined> {
  await store.checkIds({ threadId });
  const [row] = await store.reads.head.read(threadId);
  return row && toHead(nameRow(headFields, row));
}

export async function get(
  store: StoreContext,
  cache: CommitCache,
  threadId: string,
  ns: string,
  checkpointId?: string,
  hint?: ReadHint,
): Promise<StoredCheckpoint | undefined> {
  await store.checkIds({ threadId });
  checkTexts({ ns, checkpointId: checkpointId ?? "" });
  const { largeReads, statements } = store;
  const named = checkpointId !== undefined;
  const parameters = named ? [threadId, ns, checkpointId] : [threadId, ns];
  if (ns !== "")
    return toCheckpoints(
      threadId,
      ns,
      await largeReads.read(named ? statements.getNamed : statements.getLatest, parameters, checkpointSize),
    )[0];
  const cached = cache.get(threadId);
  const since = [...parameters, String(cached?.seq ?? 0), cached?.rowVersion ?? ""];
  const current = hint?.waitsOnly ? "currentWaits" : "currentCheckpoint";
  const rows = await store.reads[named ? "namedCheckpoint" : current].read(...since);
  cache.delete(threadId);
  const commits = toCachedCommits(rows, cached);
  if (!commits) return undefined;
  const copies = Array.from(commits.written, ([seq, blob]) => [seq, blob.slice()] as const);
  const [stored] = toCheckpoints(threadId, ns, rows, copies);
  cache.set(threadId, commits);
  return stored;
}

export async function list(
  store: StoreContext,
  { threadId, ns = "", before, runId, limit }: CheckpointQuery,
): Promise<readonly StoredCheckpoint[]> {
  await store.checkIds({ threadId });
  checkLimit(limit, checkpointQueryMax);
  checkTexts({ ns, before: before ?? "", runId: runId ?? "" });
  const parameters = [threadId, ns, before ?? null, limit, runId ?? null];
  const { largeReads, statements } = store;
  const rows = await largeReads.read(
    ns === "" ? statements.listRoot : statements.listSubgraph,
    parameters,
    checkpointSize,
  );
  return toCheckpoints(threadId, ns, rows);
}

export async function namespaces(
  store: StoreContext,
  { threadId, afterSeq, after, limit }: NamespaceQuery,
): Promise<readonly string[]> {
  await store.checkIds({ threadId });
  checkLimit(limit, checkpointQueryMax);
  checkText("after", after ?? "");
  const { client, statements } = store;
  const rows = await client.run(statements.namespaces, [threadId, afterSeq, limit, after ?? null]);
  return rows.map(([ns]) => String(ns));
}

export async function commits(
  store: StoreContext,
  { threadId, afterSeq, limit }: CommitsQuery,
): Promise<readonly StoredCommit[]> {
  await store.checkIds({ threadId });
  checkLimit(limit, checkpointQueryMax);
  return toCommits(await store.largeReads.read(store.statements.commits, [threadId, afterSeq, limit], checkpointSize));
}

export async function threads(store: StoreContext, { after = "", limit }: ThreadsQuery): Promise<readonly string[]> {
  checkLimit(limit, threadQueryMax);
  checkText("after", after);
  await store.ready();
  const rows = await store.client.run(store.statements.threads, [after, limit]);
  return rows.map(([threadId]) => String(threadId));
}

/** Reads a thread's history pages and assembles checkpoints from the commits that wrote their values. */

import { AgentmaticError } from "../../../src/errors.ts";
import { compareWrites } from "../../../src/storage/checkpoint/code-point-order.ts";
import type { ChangedValues } from "../../../src/storage/checkpoint/codec/channel-values-blob.ts";
import {
  collectChannelData,
  referencedCommits,
} from "../../../src/storage/checkpoint/deltas/channel-commit-references.ts";
import type { StoredCheckpoint, TaskWrites } from "../../../src/storage/checkpoint/saver.ts";
import type { BucketClient } from "../connection/bucket-client.ts";
import { createObjectCache, type ObjectCache } from "../create-object-cache.ts";
import { mayContain } from "../format/bloom-filter.ts";
import {
  type CommitEntry,
  checkpointKey,
  type HeadRun,
  type LogEntry,
  namespaceKey,
  type Payload,
  type TreeRef,
  unpackNode,
  unpackPage,
  type WriteEntry,
} from "../format/log-entries.ts";
import { mailPageKeys } from "../format/mailbox.ts";
import type { ThreadHeadObject } from "../format/thread-head-object.ts";
import { unpackCommit, unpackData } from "./payloads.ts";

/** Signals that a referenced object is missing, usually because the history was rewritten after the head was read. */
export class MissingObjectError extends Error {}

interface PageFilter {
  /** Skips pages that end before this log position. */
  readonly fromPos?: number;
  /** Skips pages that start at or after this log position. */
  readonly beforePos?: number;
  /** Skips pages outside the inclusive commit range from `fromSeq` to `toSeq`. */
  readonly fromSeq?: number;
  readonly toSeq?: number;
  /** Skips pages whose Bloom filter matches none of these keys. */
  readonly keys?: readonly string[];
}

const maxCacheBytes = 32 * 1024 * 1024;
const maxPrefetchedPages = 4;

export class HistoryReader {
  readonly #client: BucketClient;
  readonly #pages: ObjectCache<readonly LogEntry[]> = createObjectCache(maxCacheBytes);
  readonly #nodes: ObjectCache<readonly TreeRef[]> = createObjectCache(maxCacheBytes / 4);
  readonly #data: ObjectCache<Uint8Array> = createObjectCache(maxCacheBytes);

  constructor(client: BucketClient) {
    this.#client = client;
  }

  /** Yields the head's tail, then the entries of each matching page, newest page first. */
  async *scan(thread: ThreadHeadObject, filter: PageFilter = {}): AsyncGenerator<readonly LogEntry[]> {
    yield thread.tail;
    const ahead: Promise<readonly LogEntry[]>[] = [];
    for await (const ref of this.pages(thread, filter)) {
      const page = this.page(ref);
      // Avoids an unhandled rejection. The error surfaces when the page is awaited.
      page.catch(() => {});
      ahead.push(page);
      if (ahead.length > maxPrefetchedPages) yield await ahead.shift()!;
    }
    for (const page of ahead) yield await page;
  }

  /** Yields references to the matching pages, newest first. */
  async *pages({ tree }: ThreadHeadObject, filter: PageFilter = {}): AsyncGenerator<TreeRef> {
    for (let level = 0; level < tree.length; level++) {
      for (const ref of tree[level]!.toReversed()) yield* this.#pagesUnder(ref, level, filter);
    }
  }

  async oldestFirst(thread: ThreadHeadObject, filter: PageFilter = {}): Promise<TreeRef[]> {
    const refs: TreeRef[] = [];
    for await (const ref of this.pages(thread, filter)) refs.push(ref);
    return refs.reverse();
  }

  async page({ key }: TreeRef): Promise<readonly LogEntry[]> {
    const cached = this.#pages.get(key);
    if (cached) return cached;
    const body = await this.#object(key);
    const entries = unpackPage(body, key);
    this.#pages.set(key, entries, { size: body.length });
    return entries;
  }

  /** Returns the keys of all objects reachable from the thread's head. */
  async referencedKeys(thread: ThreadHeadObject): Promise<Set<string>> {
    const keys = new Set(mailPageKeys(thread.mailbox));
    for (let level = 0; level < thread.tree.length; level++) {
      for (const ref of thread.tree[level]!) await this.#collectKeysUnder(ref, level, keys);
    }
    for await (const part of this.scan(thread)) {
      for (const entry of part) if (entry.kind !== "end" && typeof entry.data === "string") keys.add(entry.data);
    }
    return keys;
  }

  /** Returns the latest state of each of the thread's runs. */
  async runs(thread: ThreadHeadObject): Promise<HeadRun[]> {
    const byToken = new Map(thread.runs.map((run) => [run.token, run]));
    for await (const part of this.scan(thread)) {
      for (const entry of part.toReversed())
        if (entry.kind === "end" && !byToken.has(entry.run.token)) byToken.set(entry.run.token, entry.run);
    }
    return [...byToken.values()];
  }

  /** Finds the latest commit that wrote this checkpoint. */
  async find(thread: ThreadHeadObject, ns: string, checkpointId: string): Promise<CommitEntry | undefined> {
    const key = checkpointKey({ ns, checkpointId });
    for await (const part of this.scan(thread, { keys: [key] })) {
      const found = part.findLast((entry) => entry.kind === "commit" && !entry.hollow && checkpointKey(entry) === key);
      if (found?.kind === "commit") return found;
    }
    return undefined;
  }

  /** Finds the latest checkpoint in a namespace. */
  async newest(thread: ThreadHeadObject, ns: string): Promise<CommitEntry | undefined> {
    for await (const part of this.scan(thread, { keys: [namespaceKey(ns)] })) {
      const found = part.findLast((entry) => entry.kind === "commit" && !entry.hollow && entry.ns === ns);
      if (found?.kind === "commit") return found;
    }
    return undefined;
  }

  async bySeq(thread: ThreadHeadObject, seqs: ReadonlySet<number>): Promise<ReadonlyMap<number, CommitEntry>> {
    const found = new Map<number, CommitEntry>();
    const scanEntries = (entries: readonly LogEntry[]) => {
      for (const entry of entries) if (entry.kind === "commit" && seqs.has(entry.seq)) found.set(entry.seq, entry);
    };
    scanEntries(thread.tail);
    const missing = [...seqs].filter((seq) => !found.has(seq)).sort((a, b) => a - b);
    if (missing.length === 0) return found;
    const pages: Promise<readonly LogEntry[]>[] = [];
    for await (const ref of this.pages(thread, { fromSeq: missing[0]!, toSeq: missing.at(-1)! })) {
      if (missing.some((seq) => ref.minSeq <= seq && seq <= ref.maxSeq)) pages.push(this.page(ref));
    }
    for (const page of await Promise.all(pages)) scanEntries(page);
    return found;
  }

  /** Returns the task writes of these checkpoints, keyed by `checkpointKey`. */
  async writesOf(
    thread: ThreadHeadObject,
    commits: readonly CommitEntry[],
  ): Promise<ReadonlyMap<string, readonly TaskWrites[]>> {
    const keys = [...new Set(commits.map(checkpointKey))];
    if (keys.length === 0) return new Map();
    const from = thread.loose ? {} : { fromPos: Math.min(...commits.map(({ pos }) => pos)) };
    const newest = new Map<string, Map<string, WriteEntry>>(keys.map((key) => [key, new Map()]));
    for await (const part of this.scan(thread, { ...from, keys })) {
      for (const entry of part) {
        const tasks = entry.kind === "write" ? newest.get(checkpointKey(entry)) : undefined;
        if (entry.kind !== "write" || !tasks) continue;
        const task = JSON.stringify([entry.taskId, entry.of]);
        if (entry.pos > (tasks.get(task)?.pos ?? 0)) tasks.set(task, entry);
      }
    }
    const lists = [...newest].map(async ([key, tasks]) => {
      const writes = await Promise.all([...tasks.values()].map((entry) => this.#toTaskWrites(entry)));
      return [key, writes.sort(compareWrites)] as const;
    });
    return new Map(await Promise.all(lists));
  }

  async checkpoints(thread: ThreadHeadObject, commits: readonly CommitEntry[]): Promise<StoredCheckpoint[]> {
    const seqs = new Set(commits.flatMap((entry) => [...referencedCommits(entry)]));
    const [sources, writes] = await Promise.all([this.bySeq(thread, seqs), this.writesOf(thread, commits)]);
    const changed = new Map<number, ChangedValues>();
    const load = [...sources.values()].map(async (entry) => {
      changed.set(entry.seq, unpackCommit(await this.bytes(entry.data)));
    });
    const bodies = commits.map(async (entry) => unpackCommit(await this.bytes(entry.data)).body);
    await Promise.all([...load, ...bodies]);
    const { threadId } = thread;
    return Promise.all(
      commits.map(async (entry, index) => {
        const { kind: _kind, pos: _pos, hollow: _hollow, data: _data, ...fields } = entry;
        const parts = copyValues(collectChannelData(threadId, entry, (seq) => changed.get(seq)));
        const body = (await bodies[index]!).slice();
        return { checkpoint: { ...fields, ...parts, body, threadId }, writes: writes.get(checkpointKey(entry)) ?? [] };
      }),
    );
  }

  async bytes(data: Payload): Promise<Uint8Array> {
    if (typeof data !== "string") return data;
    const cached = this.#data.get(data);
    if (cached) return cached;
    const bytes = unpackData(await this.#object(data), data);
    this.#data.set(data, bytes, { size: data.length + bytes.length });
    return bytes;
  }

  async #toTaskWrites({ pos: _pos, kind: _kind, of, data, ...fields }: WriteEntry): Promise<TaskWrites> {
    return { ...fields, kind: of, data: (await this.bytes(data)).slice() };
  }

  async *#pagesUnder(ref: TreeRef, level: number, filter: PageFilter): AsyncGenerator<TreeRef> {
    if (!matchesFilter(ref, filter)) return;
    if (level === 0) yield ref;
    else
      for (const child of (await this.#node(ref.key)).toReversed()) yield* this.#pagesUnder(child, level - 1, filter);
  }

  async #collectKeysUnder(ref: TreeRef, level: number, keys: Set<string>): Promise<void> {
    keys.add(ref.key);
    if (level > 0) for (const child of await this.#node(ref.key)) await this.#collectKeysUnder(child, level - 1, keys);
  }

  async #node(key: string): Promise<readonly TreeRef[]> {
    const cached = this.#nodes.get(key);
    if (cached) return cached;
    const body = await this.#object(key);
    const refs = unpackNode(body, key);
    this.#nodes.set(key, refs, { size: body.length });
    return refs;
  }

  async #object(key: string): Promise<Uint8Array> {
    const fetched = await this.#client.get(key);
    if (fetched === undefined || fetched === "same") throw new MissingObjectError(key);
    return fetched.body;
  }
}

const maxAttempts = 5;

/** Retries a read if the history was rewritten concurrently. Throws `DataLoss` if an object stays missing. */
export async function retryIfRewritten<T>(threadId: string, read: () => Promise<T>): Promise<T> {
  for (let tries = 1; ; tries++) {
    try {
      return await read();
    } catch (thrown) {
      if (!(thrown instanceof MissingObjectError)) throw thrown;
      if (tries < maxAttempts) continue;
      const text = `The history of thread ${threadId} references object ${thrown.message}, which is missing. Check the bucket's lifecycle rules.`;
      throw new AgentmaticError("DataLoss", text);
    }
  }
}

function matchesFilter(ref: TreeRef, { fromPos = 0, beforePos, fromSeq = 0, toSeq, keys }: PageFilter): boolean {
  if (ref.last < fromPos || (beforePos !== undefined && ref.first >= beforePos)) return false;
  if (ref.maxSeq < fromSeq || (toSeq !== undefined && ref.minSeq > toSeq)) return false;
  return keys === undefined || ref.bloom === undefined || mayContain(ref.bloom, keys);
}

/** Copies the values so that callers cannot modify the cache. */
function copyValues({ values, pieces }: ReturnType<typeof collectChannelData>): ReturnType<typeof collectChannelData> {
  const copies = Object.entries(pieces).map(([name, list]) => [name, list.map((delta) => delta.slice())] as const);
  const fields = Object.entries(values).map(([name, value]) => [name, value.slice()] as const);
  return { values: Object.fromEntries(fields), pieces: Object.fromEntries(copies) };
}

/**
 * Keeps the stored values behind the checkpoint that was last read from each thread, so that the next read of a long
 * conversation transfers only the commits since then.
 *
 * The reading statement itself checks that the checkpoint's row is unchanged, and the commits that a row references last
 * as long as it does. Data that any process has deleted or pruned is therefore never returned.
 */

import { trackContent } from "../../../src/util/content-caches.ts";
import { createLruCache, type LruCache } from "../../../src/util/create-lru-cache.ts";
import type { CachedCommits } from "../sql/checkpoint-reads.ts";

const maxCachedCommitBytes = 32 * 1024 * 1024;
/** A smaller state costs about as much to fetch as to keep. */
const minStateBytes = 16 * 1024;
/** The heap that a buffer and its map entry take, apart from the contents. */
const commitOverheadBytes = 256;

export class CommitCache {
  readonly #threads: LruCache<CachedCommits>;

  constructor(maxBytes: number = maxCachedCommitBytes) {
    this.#threads = createLruCache(maxBytes, bytesOf);
  }

  get(threadId: string): CachedCommits | undefined {
    return this.#threads.get(threadId);
  }

  /** One thread may take a quarter of the cache. */
  set(threadId: string, commits: CachedCommits): void {
    this.delete(threadId);
    const bytes = bytesOf(commits);
    if (bytes < minStateBytes || bytes > this.#threads.maxSize / 4) return;
    this.#threads.set(threadId, commits);
    trackContent(this);
  }

  clear(): void {
    this.#threads.clear();
  }

  delete(threadId: string): void {
    this.#threads.delete(threadId);
  }
}

function bytesOf({ written }: CachedCommits): number {
  let bytes = 0;
  for (const { length } of written.values()) bytes += length + commitOverheadBytes;
  return bytes;
}

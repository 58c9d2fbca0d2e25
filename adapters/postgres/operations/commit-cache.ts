/**
 * Keeps the stored values behind the checkpoint that was last read from each thread, so that the next read of a long
 * conversation transfers only the commits since then.
 *
 * The reading statement itself checks that the checkpoint's row is unchanged, and the commits that a row references last
 * as long as it does. Data that any process has deleted or pruned is therefore never returned.
 */

import { trackContent } from "../../../src/util/content-caches.ts";
import type { CachedCommits } from "../sql/checkpoint-reads.ts";

const maxCachedCommitBytes = 32 * 1024 * 1024;
/** A smaller state costs about as much to fetch as to keep. */
const minStateBytes = 16 * 1024;
/** The heap that a buffer and its map entry take, apart from the contents. */
const commitOverheadBytes = 256;

export class CommitCache {
  readonly #maxBytes: number;
  /** Least recently read first. */
  readonly #threads: Map<string, CachedCommits & { readonly bytes: number }> = new Map();
  #bytes = 0;

  constructor(maxBytes: number = maxCachedCommitBytes) {
    this.#maxBytes = maxBytes;
  }

  get(threadId: string): CachedCommits | undefined {
    return this.#threads.get(threadId);
  }

  /** One thread may take a quarter of the cache. */
  set(threadId: string, commits: CachedCommits): void {
    this.delete(threadId);
    let bytes = 0;
    for (const { length } of commits.written.values()) bytes += length + commitOverheadBytes;
    if (bytes < minStateBytes || bytes > this.#maxBytes / 4) return;
    this.#threads.set(threadId, { ...commits, bytes });
    this.#bytes += bytes;
    trackContent(this);
    for (const oldest of this.#threads.keys()) {
      if (this.#bytes <= this.#maxBytes) break;
      this.delete(oldest);
    }
  }

  clear(): void {
    this.#threads.clear();
    this.#bytes = 0;
  }

  delete(threadId: string): void {
    this.#bytes -= this.#threads.get(threadId)?.bytes ?? 0;
    this.#threads.delete(threadId);
  }
}

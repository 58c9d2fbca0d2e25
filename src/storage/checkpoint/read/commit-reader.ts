import { isWriter } from "../../../run/former-records.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import type { Saver, StoredCommit } from "../saver.ts";

/** A page ends once it has read this much. An entry is a commit, or something that the caller has counted. */
const maxEntriesPerPage = 25_000;
const maxBytesPerPage = 64 * 1_048_576;
/** Commits carry state, so reads start small and grow while they stay within this size. */
const targetBytesPerRead = 8 * 1_048_576;
const minCommitsPerRead = 4;
const maxCommitsPerRead = 128;

/** Reads as many of a thread's commits as one request may. */
export class CommitReader {
  /** The next commit to read is the one after this number, or going backward, the one with it. */
  cursor: number;
  /** Set if reading has stopped at the page's limits. */
  isFull = false;
  readonly #saver: Saver;
  readonly #threadId: string;
  #entries = 0;
  #bytes = 0;
  #limit = minCommitsPerRead;

  constructor(saver: Saver, threadId: string, cursor: number) {
    this.#saver = saver;
    this.#threadId = threadId;
    this.cursor = cursor;
  }

  count(entries: number): void {
    this.#entries += entries;
  }

  /** Yields the commits after the cursor, oldest first. */
  async *read(): AsyncGenerator<StoredCommit> {
    while (this.#hasRoom()) {
      const limit = this.#limit;
      const commits = await this.#readBatch(this.cursor, limit);
      for (const commit of commits) {
        yield commit;
        this.cursor = commit.seq;
      }
      if (commits.length < limit) return;
    }
  }

  /** Yields the commits up to the cursor and after `afterSeq`, newest first. */
  async *readBackward(afterSeq: number): AsyncGenerator<StoredCommit> {
    while (this.cursor > afterSeq && this.#hasRoom()) {
      const fromSeq = Math.max(afterSeq, this.cursor - this.#limit);
      const commits = await this.#readBatch(fromSeq, this.cursor - fromSeq);
      // Where commits are missing, the batch reaches beyond the cursor.
      const earlier = commits.filter(({ seq }) => seq <= this.cursor);
      yield* earlier.toReversed();
      this.cursor = fromSeq;
    }
  }

  #hasRoom(): boolean {
    this.isFull = this.#entries >= maxEntriesPerPage || this.#bytes >= maxBytesPerPage;
    return !this.isFull;
  }

  async #readBatch(afterSeq: number, limit: number): Promise<readonly StoredCommit[]> {
    const commits = await this.#saver.commits({ threadId: this.#threadId, afterSeq, limit });
    const bytes = commits.reduce((sum, commit) => sum + sizeOf(commit), 1);
    const growth = Math.min(2, targetBytesPerRead / bytes);
    this.#entries += limit;
    this.#bytes += bytes;
    this.#limit = Math.max(minCommitsPerRead, Math.min(maxCommitsPerRead, Math.floor(limit * growth)));
    return commits;
  }
}

/** Returns a commit number that precedes all of the run's commits. */
export async function findStartSeq(saver: Saver, { spec, state }: RunRecord): Promise<number> {
  if (state.attempt === 1) return state.claimSeq ?? 0;
  return state.base ? ((await saver.get(spec.threadId, "", state.base))?.checkpoint.seq ?? 0) : 0;
}

/** Returns the number of the last commit before those of later runs. */
export async function findEndSeq(saver: Saver, run: RunRecord): Promise<number> {
  const { threadId } = run.spec;
  const head = await saver.head(threadId);
  const lastId = run.state.outcome?.checkpointId;
  const last = lastId && lastId !== head?.checkpointId && (await saver.get(threadId, "", lastId));
  if (!last) return head?.seq ?? 0;
  // The commits of subgraphs can follow the last one of the root graph.
  const reader = new CommitReader(saver, threadId, last.checkpoint.seq);
  for await (const commit of reader.read()) if (isAfterRun(commit, run)) break;
  return reader.cursor;
}

/** Whether another run has made the commit since this one's latest claim. */
export function isAfterRun({ seq, checkpoint, hollow }: StoredCommit, run: RunRecord): boolean {
  const { claimSeq } = run.state;
  return !hollow && claimSeq !== null && seq > claimSeq && !isWriter(run, checkpoint.runId);
}

function sizeOf({ checkpoint: { body, values, changes = {} }, writes }: StoredCommit): number {
  const parts = [body, ...Object.values(values), ...Object.values(changes), ...writes.map(({ data }) => data)];
  return parts.reduce((sum, part) => sum + part.length, 0);
}

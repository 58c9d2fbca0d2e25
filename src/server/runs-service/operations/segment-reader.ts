/**
 * Reads a run's commits and tails in order, and tells which segment each belongs to. An attempt stores its segment with its first
 * commit and with its tail. See `src/storage/checkpoint/format/stored-timing-spans.ts`.
 */

import { isWriter, lastTicketOf, recordsOf } from "../../../run/former-records.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { decodeBody } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import {
  currentSegmentOf,
  type NumberedTail,
  readTails,
  type StoredSegment,
  type StoredTimeline,
} from "../../../storage/checkpoint/format/stored-timing-spans.ts";
import { CommitReader, findEndSeq, isAfterRun } from "../../../storage/checkpoint/read/commit-reader.ts";
import type { Saver, StoredCommit } from "../../../storage/checkpoint/saver.ts";

/** A place between two steps: after this commit, and in the segment with this number or before the next one. */
export interface Position {
  readonly afterSeq: number;
  readonly number: number;
}

export type CommitWithWrites = Pick<StoredCommit, "checkpoint" | "writes">;

/** A commit of the run, or with `tail`, the stop of a segment at a root commit. */
export interface Entry {
  /** The number of its segment. */
  readonly number: number;
  readonly commit: CommitWithWrites;
  readonly tail?: NumberedTail;
}

/** What the record and the commits that have been read say about a segment. */
export interface FoundSegment extends StoredSegment {
  readonly workerId?: string;
  readonly tail?: NumberedTail;
  /** Whether it has a commit or a tail. */
  readonly hasSteps?: true;
}

export class SegmentReader {
  /** The place after the last entry. */
  position: Position;
  /** Set if reading has stopped at the page's limits. */
  isFull = false;
  readonly #saver: Saver;
  readonly #run: RunRecord;
  readonly #startSeq: number;
  readonly #current: StoredSegment;
  readonly #segments: Map<number, FoundSegment> = new Map();
  readonly #numbersByRecordId: Map<string, number> = new Map();
  /** The tails of the latest root commit. They follow the commits of its subgraphs. */
  #tails: Entry[] = [];

  /** `startSeq` precedes all of the run's commits. */
  constructor(saver: Saver, run: RunRecord, startSeq: number) {
    this.#saver = saver;
    this.#run = run;
    this.#startSeq = startSeq;
    this.#current = currentSegmentOf(run);
    this.position = { afterSeq: startSeq, number: run.ticket };
    let answer: StoredSegment["answer"];
    for (const record of recordsOf(run)) {
      const { runId, ticket: number, atMs: startMs, retried } = record;
      answer = record.answer ?? answer;
      this.#segments.set(number, { number, startMs, answer, retried, ...(number === run.ticket && { attempt: 1 }) });
      this.#numbersByRecordId.set(runId, number);
    }
    this.#segments.set(this.#current.number, this.#current);
  }

  /** Returns the segments that are known so far, in order. A wake-up that has only paused again, as for a refused answer, is none. */
  get segments(): FoundSegment[] {
    const isShown = ({ number, hasSteps }: FoundSegment) => hasSteps || !this.#mayBeEmpty(number);
    return [...this.#segments.values()].filter(isShown).sort((a, b) => a.number - b.number);
  }

  /** Yields the entries after `from`. `onCommit` gets each commit that may hold the run's pending writes. */
  async *read(from: Position, onCommit: (commit: CommitWithWrites) => void): AsyncGenerator<Entry, void> {
    this.position = from;
    const root = await this.#readContext(from);
    this.#tails = root ? this.#findTails(root) : [];
    if (root) onCommit(root);
    const reader = new CommitReader(this.#saver, this.#run.spec.threadId, from.afterSeq);
    for await (const commit of reader.read()) {
      if (isAfterRun(commit, this.#run)) break;
      if (commit.hollow) continue;
      const isRoot = commit.checkpoint.ns === "";
      const own = this.#identify(commit);
      if (isRoot || own) yield* this.#takeTails(isRoot ? undefined : own?.number);
      if (isRoot) this.#tails = this.#findTails(commit);
      onCommit(commit);
      if (!own) continue;
      this.position = { ...this.position, number: Math.max(own.number, this.position.number) };
      yield { number: this.#segmentAt(this.position.number), commit };
      reader.count(own.spanCount);
    }
    this.isFull = reader.isFull;
    this.position = { ...this.position, afterSeq: reader.cursor };
    if (!reader.isFull) yield* this.#takeTails();
  }

  /** Returns the start of the run's last `count` segments, or undefined if only the first one precedes these. */
  async findLast(count: number): Promise<Position | undefined> {
    const { spec, ticket } = this.#run;
    const endSeq = await findEndSeq(this.#saver, this.#run);
    const reader = new CommitReader(this.#saver, spec.threadId, endSeq);
    // Each segment has the number of its first commit, or of none if it has only a tail.
    const firstSeqs = new Map<number, number>();
    if (!this.#mayBeEmpty(this.#current.number)) firstSeqs.set(this.#current.number, endSeq + 1);
    for await (const commit of reader.readBackward(Math.max(0, this.#startSeq - 1))) {
      if (commit.hollow || isAfterRun(commit, this.#run)) continue;
      for (const { number } of this.#findTails(commit)) firstSeqs.set(number, firstSeqs.get(number) ?? endSeq + 1);
      firstSeqs.set(this.#identify(commit)?.number ?? ticket, commit.seq).delete(ticket);
      if (firstSeqs.size > count) break;
    }
    const last = [...firstSeqs].sort(([a], [b]) => a - b).slice(-count);
    if (!last[0] || (firstSeqs.size <= count && !reader.isFull)) return undefined;
    return { number: last[0][0], afterSeq: Math.min(...last.map(([, seq]) => seq)) - 1 };
  }

  /** Returns the root commit at or before a position. Unless the record describes the position's segment, this also reads that. */
  async #readContext({ afterSeq, number }: Position): Promise<CommitWithWrites | undefined> {
    const { spec, state } = this.#run;
    let isKnown = this.#segments.has(number) && !this.#mayBeEmpty(number);
    let root: StoredCommit | undefined;
    for await (const commit of new CommitReader(this.#saver, spec.threadId, afterSeq).readBackward(this.#startSeq)) {
      if (commit.hollow) continue;
      if (commit.checkpoint.ns === "") root ??= commit;
      const hasTail = this.#findTails(commit).some((tail) => tail.number <= number);
      const isStart = (this.#identify(commit)?.number ?? 0) > this.#run.ticket;
      isKnown ||= hasTail || isStart;
      if (root && isKnown) break;
    }
    // A resume stores its first writes on the checkpoint that it builds on.
    return (
      root ?? (spec.kind === "resume" && state.base ? await this.#saver.get(spec.threadId, "", state.base) : undefined)
    );
  }

  /** Returns undefined for the commit of another run. A commit that names no segment gets the lowest number that it can have. */
  #identify({ checkpoint }: StoredCommit): { readonly number: number; readonly spanCount: number } | undefined {
    if (!isWriter(this.#run, checkpoint.runId)) return undefined;
    const { timeline } = decodeBody(checkpoint);
    const number = timeline?.segment?.number ?? this.#numbersByRecordId.get(checkpoint.runId)!;
    this.#remember(number, timeline);
    return { number, spanCount: timeline?.spans.length ?? 0 };
  }

  #findTails(commit: CommitWithWrites): Entry[] {
    return readTails(this.#run, commit.writes).map((tail) => {
      this.#remember(tail.number, tail, tail);
      return { number: tail.number, commit, tail };
    });
  }

  /** Yields the unread tails of the segments before this number. */
  *#takeTails(before: number = Number.POSITIVE_INFINITY): Generator<Entry, void> {
    while (this.#tails[0] && this.#tails[0].number < before) {
      const entry = this.#tails.shift()!;
      if (entry.number < this.position.number) continue;
      yield entry;
      this.position = { ...this.position, number: entry.number + 1 };
    }
  }

  #remember(number: number, { segment, attempt }: Partial<StoredTimeline> = {}, tail?: NumberedTail): void {
    const known = { ...this.#segments.get(number), ...segment } as FoundSegment;
    this.#segments.set(number, {
      ...known,
      ...(attempt && { workerId: attempt.workerId }),
      ...(tail && { tail }),
      hasSteps: true,
    });
  }

  /** A commit that a caller's process has made has no timeline, so it counts towards the latest known segment. */
  #segmentAt(number: number): number {
    return this.#segments.get(number)?.hasSteps
      ? number
      : this.segments.findLast((segment) => segment.number <= number)!.number;
  }

  #mayBeEmpty(number: number): boolean {
    const isLatestWakeUp = number === this.#current.number && number !== lastTicketOf(this.#run);
    return isLatestWakeUp && this.#run.state.status === "interrupted";
  }
}

/** Adds up the stored model calls of a run. See `src/storage/checkpoint/format/stored-timing-spans.ts`. */

import type { Ids } from "../../ports.ts";
import { recordsOf, writerIdsOf } from "../../run/former-records.ts";
import {
  decodeModelUsage,
  type ModelUsage,
  noSpending,
  type Spending,
  sumByModel,
  sumSpending,
} from "../../run/model-usage.ts";
import { noteOf, type RunRecord } from "../../run/run-record.ts";
import { writeDocument } from "../../run/store/collections.ts";
import { readDocumentVersion, readVersionedDocument } from "../../run/store/document-scans-and-updates.ts";
import { decodeValue } from "../checkpoint/codec/state-codec.ts";
import { seqBeforeSubgraphs } from "../checkpoint/commit-types.ts";
import { decodeBody } from "../checkpoint/format/checkpoint-body.ts";
import {
  type AttemptUsage,
  type StoredTimeline,
  type TimelineTail,
  timelineTailTicket,
  type UsageWrite,
  usageTaskPrefix,
} from "../checkpoint/format/stored-timing-spans.ts";
import { CommitReader } from "../checkpoint/read/commit-reader.ts";
import type { Saver, StoredCommit } from "../checkpoint/saver.ts";

export type Usage = Spending;

/** A part of a run's work, such as that since its last retry. Default: all of it. */
export interface UsageRange {
  readonly firstAttempt?: number;
  readonly lastAttempt?: number;
  /** When `firstAttempt` was queued. It selects among the former records of a migrated run, which each counted their own attempts. */
  readonly sinceMs?: number;
}

/** The usage in checkpoints that have been pruned. */
interface Subtotals {
  /** The usage up to `lastAttempt`, by the first attempt of each range that can still be asked for. */
  readonly since?: Readonly<Record<number, Usage>>;
  readonly lastAttempt?: number;
  /** Releases before 0.9 stored instead the usage of the records up to a ticket. */
  readonly usage?: Usage;
  readonly lastTicket?: number;
}

export async function readUsage(saver: Saver, run: RunRecord, range: UsageRange = {}): Promise<Usage> {
  return (await countUsage(saver, run, range)).total();
}

/** Leaves out the calls in pruned checkpoints, and those that a release before 0.9 stored. */
export async function readUsageByModel(saver: Saver, run: RunRecord, range: UsageRange): Promise<ModelUsage[]> {
  return (await countUsage(saver, run, range)).byModel();
}

/** Reads each commit once, although all attempts of a workflow store their calls on one checkpoint. */
async function countUsage(saver: Saver, run: RunRecord, range: UsageRange): Promise<UsageCounter> {
  const { spec, state } = run;
  const { firstAttempt = 1, lastAttempt = Number.POSITIVE_INFINITY } = range;
  const { sinceMs = firstAttempt > 1 ? Number.POSITIVE_INFINITY : 0 } = range;
  const counter = new UsageCounter();
  if (state.base === undefined) return counter;
  const records = recordsOf(run);
  const stored = state.woken ? await readSubtotals(saver, spec.runId) : {};
  const subtotal = selectSubtotal(stored, firstAttempt, lastAttempt, sinceMs <= spec.createdAtMs);
  const counted = records.filter(({ ticket, atMs }) => atMs >= sinceMs && ticket > (subtotal?.lastTicket ?? 0));
  const countedIds = new Set(counted.map(({ runId }) => runId));
  const minAttempt = Math.max(firstAttempt, countedIds.has(spec.runId) ? 1 : 2, (subtotal?.lastAttempt ?? 0) + 1);
  const add = (runId: string, timeline: StoredTimeline) => {
    const attempt = runId === spec.runId ? timeline.usage?.attempt : undefined;
    if (attempt === undefined ? countedIds.has(runId) : attempt >= minAttempt && attempt <= lastAttempt)
      counter.add(runId, timeline);
  };
  const idsByTicket = new Map(records.map(({ ticket, runId }) => [ticket, runId]));
  const ownIds = new Set(writerIdsOf(run));
  for await (const { checkpoint, hollow, writes } of eachCommit(saver, run, ownIds)) {
    const timeline = !hollow && ownIds.has(checkpoint.runId) ? decodeBody(checkpoint).timeline : undefined;
    if (timeline) add(checkpoint.runId, timeline);
    // A copied thread may have the tail of another run with this ticket, but not on a checkpoint where this one stopped.
    const hasTails = ownIds.has(checkpoint.runId) || checkpoint.checkpointId === state.outcome?.checkpointId;
    for (const { taskId, data } of writes) {
      const tailOf = hasTails ? idsByTicket.get(timelineTailTicket(taskId) ?? 0) : undefined;
      const tail = tailOf === undefined ? undefined : (decodeValue(data) as TimelineTail);
      // A tail with a status is the run's own, although it has the ticket of the last former record.
      if (tail) add(tail.status ? spec.runId : tailOf!, tail);
      const usage = taskId.startsWith(usageTaskPrefix) ? (decodeValue(data) as UsageWrite) : undefined;
      if (usage) add(usage.runId, { usage, spans: [] });
    }
  }
  counter.subtotal = subtotal?.usage ?? noSpending;
  return counter;
}

function selectSubtotal(
  { since, lastAttempt = 0, usage, lastTicket = 0 }: Subtotals,
  firstAttempt: number,
  maxAttempt: number,
  includesFormerRecords: boolean,
): { usage: Usage; lastAttempt: number; lastTicket: number } | undefined {
  const own = lastAttempt <= maxAttempt ? since?.[firstAttempt] : undefined;
  if (own) return { usage: own, lastAttempt, lastTicket: Number.POSITIVE_INFINITY };
  return usage && includesFormerRecords ? { usage, lastAttempt: 0, lastTicket } : undefined;
}

/** Call this before pruning the checkpoints of a paused run, because they hold its model calls. Throws `Conflict`. */
export async function saveUsageSubtotals(saver: Saver, run: RunRecord, ids: Ids): Promise<void> {
  const { spec, state } = run;
  const { reopened, resumed } = noteOf(state);
  const key = `usage/${spec.runId}` as const;
  const expected = (await readDocumentVersion(saver, key)) ?? null;
  const since: Record<number, Usage> = {};
  const ranges = [{ firstAttempt: 1 }, resumed && { firstAttempt: resumed.attempt }];
  for (const range of [...ranges, reopened && { firstAttempt: reopened.attempt, sinceMs: reopened.atMs }])
    if (range) since[range.firstAttempt] = await readUsage(saver, run, range);
  const value = new TextEncoder().encode(JSON.stringify({ format: 1, lastAttempt: state.attempt, since }));
  await writeDocument(saver, { key, value, version: ids.next(), expected });
}

async function readSubtotals(saver: Saver, runId: string): Promise<Subtotals> {
  const document = await saver.getDocument(`usage/${runId}`);
  return document ? (readVersionedDocument(document, 1) as Subtotals) : {};
}

async function* eachCommit(saver: Saver, run: RunRecord, ids: ReadonlySet<string>): AsyncGenerator<StoredCommit, void> {
  let cursor = await findStartSeq(saver, run);
  for (let hasMore = true; hasMore; ) {
    const reader = new CommitReader(saver, run.spec.threadId, cursor);
    for await (const commit of reader.read()) {
      const { seq, hollow, checkpoint } = commit;
      const isLaterRun = !hollow && seq > run.state.claimSeq! && !ids.has(checkpoint.runId);
      if (isLaterRun) return;
      yield commit;
    }
    [cursor, hasMore] = [reader.cursor, reader.isFull];
  }
}

/** A resumed run also writes to the checkpoint that it builds on, and to those of that step's subgraphs. */
async function findStartSeq(saver: Saver, { spec, state }: RunRecord): Promise<number> {
  if (spec.kind === "input" && state.attempt === 1 && !noteOf(state).formerRecords) return state.claimSeq ?? 0;
  const base = state.base ? (await saver.get(spec.threadId, "", state.base))?.checkpoint : undefined;
  return base ? Math.max(0, seqBeforeSubgraphs(base) - 1) : 0;
}

class UsageCounter {
  subtotal: Usage = noSpending;
  readonly #byAttempt: Map<string, AttemptUsage> = new Map();
  /** The calls that releases before 0.6 stored, which have only spans. */
  readonly #spans: Usage[] = [];

  add(runId: string, { usage, spans }: StoredTimeline): void {
    const key = `${usage?.attempt} ${runId}`;
    if (usage && usage.calls > (this.#byAttempt.get(key)?.calls ?? 0)) this.#byAttempt.set(key, usage);
    for (const [kind, , , , , inputTokens = 0, outputTokens = 0, details] of usage ? [] : spans)
      if (kind === "model") this.#spans.push({ calls: 1, inputTokens, outputTokens, cost: details?.cost ?? 0 });
  }

  total(): Usage {
    return sumSpending([...this.#byAttempt.values(), ...this.#spans, this.subtotal]);
  }

  byModel(): ModelUsage[] {
    return sumByModel([...this.#byAttempt.values()].flatMap(({ models }) => decodeModelUsage(models)));
  }
}

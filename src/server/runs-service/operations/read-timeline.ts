/** Builds a run's timeline from its commits. See `src/storage/checkpoint/stored-timing-spans.ts`. */

import type {
  ResidencyReport,
  Timeline,
  TimelineAttempt,
  TimelineSpan,
  TimelineStep,
} from "../../../run/api/timeline-and-graph-api.ts";
import { verifyAuditRecord } from "../../../run/residency/audit/audit-record.ts";
import { loadAuditRecord } from "../../../run/residency/audit/audit-record-store.ts";
import { installedAuditKey } from "../../../run/residency/audit/signing-key.ts";
import { isTerminal, type RunRecord } from "../../../run/run-record.ts";
import { decodeBody, sendTargets } from "../../../storage/checkpoint/checkpoint-body.ts";
import { decodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import type { NewCheckpoint, Saver, StoredCommit } from "../../../storage/checkpoint/saver.ts";
import {
  type StoredSpan,
  type StoredTimeline,
  type TimelineTail,
  timelineTailTaskId,
} from "../../../storage/checkpoint/stored-timing-spans.ts";

/** A page ends once it has read this much. An entry is a commit or a span. */
const maxEntriesPerPage = 25_000;
const maxBytesPerPage = 64 * 1_048_576;
/** Commits carry state, so reads start small and grow while they stay within this size. */
const targetBytesPerRead = 8 * 1_048_576;
const minCommitsPerRead = 4;
const maxCommitsPerRead = 128;

/** The caller must have checked the residency rules of the run and its thread. */
export async function readTimeline(saver: Saver, record: RunRecord, after: number): Promise<Timeline> {
  const residency = await readResidencyReport(saver, record);
  const { steps, cursor, isFull } = await readSteps(saver, record, after || (await findStartSeq(saver, record)));
  if (isFull || !isTerminal(record.state.status))
    return { steps, cursor, residency, progress: isFull ? "more" : "live" };
  const endedAtMs = record.state.outcome?.atMs;
  return { steps: [...steps, ...(await readTail(saver, record))], cursor, residency, progress: "ended", endedAtMs };
}

/** Returns where the run's latest attempt executed, once it has stored anything. */
export async function readLastAttempt(saver: Saver, record: RunRecord): Promise<TimelineAttempt | undefined> {
  const {
    spec: { runId, threadId },
    state: { claimSeq },
  } = record;
  if (claimSeq === null) return undefined;
  const [first] = await saver.commits({ threadId, afterSeq: claimSeq, limit: 1 });
  const isOwn = first?.checkpoint.runId === runId && !first.hollow;
  return (isOwn ? toStep(first.checkpoint) : (await readTail(saver, record))[0])?.attempt;
}

/** Returns a commit number that precedes all of the run's commits. */
async function findStartSeq(saver: Saver, { spec, state }: RunRecord): Promise<number> {
  if (state.attempt === 1) return state.claimSeq ?? 0;
  return state.base ? ((await saver.get(spec.threadId, "", state.base))?.checkpoint.seq ?? 0) : 0;
}

async function readSteps(
  saver: Saver,
  { spec: { runId, threadId }, state }: RunRecord,
  afterSeq: number,
): Promise<{ steps: TimelineStep[]; cursor: number; isFull: boolean }> {
  const page = { steps: [] as TimelineStep[], cursor: afterSeq, isFull: false };
  if (state.base === undefined) return page;
  let limit = minCommitsPerRead;
  for (let entries = 0, bytes = 0; entries < maxEntriesPerPage && bytes < maxBytesPerPage; ) {
    const commits = await saver.commits({ threadId, afterSeq: page.cursor, limit });
    for (const { seq, checkpoint, hollow } of commits) {
      const isOwn = checkpoint.runId === runId;
      const isLaterRun = !hollow && !isOwn && state.claimSeq !== null && seq > state.claimSeq;
      if (isLaterRun) return page;
      const step = isOwn && !hollow ? toStep(checkpoint) : undefined;
      if (step) page.steps.push(step);
      page.cursor = seq;
      entries += 1 + (step?.spans.length ?? 0);
    }
    if (commits.length < limit) return page;
    const readBytes = commits.reduce((sum, commit) => sum + sizeOf(commit), 1);
    const growth = Math.min(2, targetBytesPerRead / readBytes);
    bytes += readBytes;
    limit = Math.max(minCommitsPerRead, Math.min(maxCommitsPerRead, Math.floor(limit * growth)));
  }
  return { ...page, isFull: true };
}

function sizeOf({ checkpoint: { body, values, changes = {} }, writes }: StoredCommit): number {
  const parts = [body, ...Object.values(values), ...Object.values(changes), ...writes.map(({ data }) => data)];
  return parts.reduce((sum, part) => sum + part.length, 0);
}

function toStep(checkpoint: NewCheckpoint): TimelineStep {
  const { checkpointId, parentId, ns, step } = checkpoint;
  const { atMs = checkpoint.atMs ?? 0, updates, next, sends, timeline } = decodeBody(checkpoint);
  return {
    checkpointId,
    parentId: parentId ?? "",
    ns,
    step,
    nodes: [...new Set(updates?.map(([node]) => node))],
    next: [...new Set([...next, ...sendTargets(sends)])],
    ...expandTiming(timeline ?? { spans: [] }, atMs, ns),
  };
}

async function readTail(saver: Saver, { spec, state, ticket }: RunRecord): Promise<TimelineStep[]> {
  const parentId = state.outcome?.checkpointId;
  if (!parentId || state.status === "succeeded") return [];
  const stored = await saver.get(spec.threadId, "", parentId);
  const write = stored?.writes.find(({ taskId }) => taskId === timelineTailTaskId(ticket));
  if (!stored || !write) return [];
  const tail = decodeValue(write.data) as TimelineTail;
  const { step, next } = toStep(stored.checkpoint);
  return [{ checkpointId: "", parentId, ns: "", step: step + 1, nodes: [], next, ...expandTiming(tail, tail.atMs) }];
}

function expandTiming(
  { attempt, spans }: StoredTimeline,
  atMs: number,
  ns = "",
): Pick<TimelineStep, "atMs" | "attempt" | "spans"> {
  return { atMs, attempt, spans: spans.map((span) => expandSpan(span, atMs, ns)) };
}

function expandSpan(span: StoredSpan, atMs: number, commitNs: string): TimelineSpan {
  const [kind, name, agoMs, durationMs, outcome = "ok", inputTokens = 0, outputTokens = 0, stored = {}] = span;
  const { ns = commitNs, ...details } = stored;
  return {
    kind,
    name,
    startMs: atMs - agoMs,
    durationMs,
    outcome,
    inputTokens,
    outputTokens,
    ...(ns && { ns }),
    ...details,
  };
}

async function readResidencyReport(saver: Saver, { spec }: RunRecord): Promise<ResidencyReport | undefined> {
  if (!spec.residency) return undefined;
  const { regions } = spec.residency;
  const record = await loadAuditRecord(saver, spec.runId);
  if (!record) return { regions, entries: [], problem: "The run has no residency record." };
  const failure = verifyAuditRecord(record, installedAuditKey());
  const entries = record.entries.map(({ atMs, event, region, store, worker, reason, gate, hash }) => ({
    atMs,
    event,
    region,
    storeRegion: store.region,
    workerId: worker,
    reason: reason || gate,
    hash,
  }));
  return { regions, entries, problem: failure ? `Entry ${failure.seq} ${failure.problem}.` : "" };
}

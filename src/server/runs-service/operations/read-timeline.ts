/** Builds a run's timeline from its commits. See `src/storage/checkpoint/format/stored-timing-spans.ts`. */

import type { TimelineTask } from "../../../run/api/run-tasks-api.ts";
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
import { decodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { decodeBody, sendTargets } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import {
  type StoredSpan,
  type StoredTimeline,
  type TimelineTail,
  timelineTailTaskId,
} from "../../../storage/checkpoint/format/stored-timing-spans.ts";
import { CommitReader } from "../../../storage/checkpoint/read/commit-reader.ts";
import type { NewCheckpoint, Saver } from "../../../storage/checkpoint/saver.ts";
import { listTimelineTasks, type RunRange } from "./read-tasks.ts";

const maxTasks = 500;

/** The caller must have checked the residency rules of the run and its thread. Tasks are listed only with `taskRange`. */
export async function readTimeline(
  saver: Saver,
  record: RunRecord,
  after: number,
  taskRange?: RunRange,
): Promise<Timeline> {
  const residency = await readResidencyReport(saver, record);
  const startSeq = after || (await findStartSeq(saver, record));
  const { steps, tasks, cursor, isFull } = await readSteps(saver, record, startSeq, taskRange);
  const page = { steps, ...(tasks.length > 0 && { tasks: tasks.slice(0, maxTasks) }), cursor, residency };
  if (isFull || !isTerminal(record.state.status)) return { ...page, progress: isFull ? "more" : "live" };
  const endedAtMs = record.state.outcome?.atMs;
  return { ...page, steps: [...steps, ...(await readTail(saver, record))], progress: "ended", endedAtMs };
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
  { spec: { runId, threadId, kind }, state }: RunRecord,
  afterSeq: number,
  taskRange: RunRange | undefined,
): Promise<{ steps: TimelineStep[]; tasks: TimelineTask[]; cursor: number; isFull: boolean }> {
  const steps: TimelineStep[] = [];
  if (state.base === undefined) return { steps, tasks: [], cursor: afterSeq, isFull: false };
  // A resumed run stores its first tasks on the checkpoint that it builds on.
  const base = taskRange && kind === "resume" && state.base ? await saver.get(threadId, "", state.base) : undefined;
  let tasks = base && taskRange ? listTimelineTasks("", base.writes, taskRange) : [];
  const reader = new CommitReader(saver, threadId, afterSeq);
  for await (const { seq, checkpoint, hollow, writes } of reader.read()) {
    const isOwn = checkpoint.runId === runId;
    const isLaterRun = !hollow && !isOwn && state.claimSeq !== null && seq > state.claimSeq;
    if (isLaterRun) break;
    if (!isOwn || hollow) continue;
    const step = toStep(checkpoint);
    steps.push(step);
    reader.count(step.spans.length);
    if (taskRange && writes.length > 0 && tasks.length < maxTasks)
      tasks = tasks.concat(listTimelineTasks(checkpoint.ns, writes, taskRange));
  }
  return { steps, tasks, cursor: reader.cursor, isFull: reader.isFull };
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

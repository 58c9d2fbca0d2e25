/** Builds a run's timeline from its commits. See `src/storage/checkpoint/format/stored-timing-spans.ts`. */

import type { TimelineTask } from "../../../run/api/run-tasks-api.ts";
import type {
  ResidencyReport,
  Timeline,
  TimelineAttempt,
  TimelineSegment,
  TimelineSpan,
  TimelineStep,
} from "../../../run/api/timeline-and-graph-api.ts";
import { cursorsPerRecord } from "../../../run/api/timeline-and-graph-api.ts";
import { failureMessageOf } from "../../../run/errors/error-group.ts";
import { verifyAuditRecord } from "../../../run/residency/audit/audit-record.ts";
import { loadAuditRecord } from "../../../run/residency/audit/audit-record-store.ts";
import { installedAuditKey } from "../../../run/residency/audit/signing-key.ts";
import { isTerminal, pastAttempts, type RunRecord } from "../../../run/run-record.ts";
import { decodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { decodeBody, sendTargets } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import {
  type StoredSpan,
  type StoredTimeline,
  type TimelineTail,
  timelineTailTaskId,
} from "../../../storage/checkpoint/format/stored-timing-spans.ts";
import { CommitReader, findStartSeq } from "../../../storage/checkpoint/read/commit-reader.ts";
import type { NewCheckpoint, Saver } from "../../../storage/checkpoint/saver.ts";
import { readAnswer } from "../../../storage/waits/resumes/approver-documents.ts";
import { listTimelineTasks, type RunRange } from "./read-tasks.ts";

type Step = Omit<TimelineStep, "segment">;

const maxTasks = 500;

/**
 * `records` are the run's, in order. The caller must have checked their residency rules and that of their thread.
 */
export async function readTimeline(
  saver: Saver,
  records: readonly RunRecord[],
  after: number,
  nowMs: number,
): Promise<Timeline> {
  const latest = records.at(-1)!;
  const page = { segments: [] as TimelineSegment[], steps: [] as TimelineStep[], tasks: [] as TimelineTask[] };
  let cursor = after;
  let progress: Timeline["progress"] = "ended";
  for (const record of records) {
    const start = (record.ticket - records[0]!.ticket) * cursorsPerRecord;
    if (cursor >= start + cursorsPerRecord) continue;
    const afterSeq = cursor > start ? cursor - start : await findStartSeq(saver, record);
    const own = await readSteps(
      saver,
      record,
      afterSeq,
      after === 0 ? { first: record, latest: record, nowMs } : undefined,
    );
    const hasEnded = !own.isFull && isTerminal(record.state.status);
    const steps = hasEnded ? [...own.steps, ...(await readTail(saver, record))] : own.steps;
    page.segments.push(await toSegment(saver, record));
    page.steps = page.steps.concat(steps.map((step) => ({ ...step, segment: record.ticket })));
    page.tasks = page.tasks.concat(own.tasks).slice(0, maxTasks);
    cursor = start + (hasEnded ? cursorsPerRecord : own.cursor);
    if (hasEnded) continue;
    progress = own.isFull ? "more" : "live";
    break;
  }
  const { tasks, ...lists } = page;
  const endedAtMs = progress === "ended" ? latest.state.outcome?.atMs : undefined;
  const residency = await readResidencyReport(saver, latest);
  return { ...lists, ...(tasks.length > 0 && { tasks }), cursor, progress, endedAtMs, residency };
}

async function toSegment(saver: Saver, { spec, state, ticket }: RunRecord): Promise<TimelineSegment> {
  const { atMs, error } = state.outcome ?? {};
  return {
    number: ticket,
    status: state.status,
    startMs: spec.createdAtMs,
    endedAtMs: atMs,
    failure: error && failureMessageOf(error),
    workerId: state.owner || undefined,
    history: pastAttempts(state),
    // The timeline must stay readable when an approver's document is not.
    answer: await readAnswer(saver, spec).catch(() => undefined),
  };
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

async function readSteps(
  saver: Saver,
  { spec: { runId, threadId, kind }, state }: RunRecord,
  afterSeq: number,
  taskRange: RunRange | undefined,
): Promise<{ steps: Step[]; tasks: TimelineTask[]; cursor: number; isFull: boolean }> {
  const steps: Step[] = [];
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

function toStep(checkpoint: NewCheckpoint): Step {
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

async function readTail(saver: Saver, { spec, state, ticket }: RunRecord): Promise<Step[]> {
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
): Pick<Step, "atMs" | "attempt" | "spans"> {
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

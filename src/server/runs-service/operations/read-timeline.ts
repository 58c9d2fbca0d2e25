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
import type { FormerRetry } from "../../../run/former-records.ts";
import { verifyAuditRecord } from "../../../run/residency/audit/audit-record.ts";
import { loadAuditRecord } from "../../../run/residency/audit/audit-record-store.ts";
import { installedAuditKey } from "../../../run/residency/audit/signing-key.ts";
import { isEnding, isTerminal, noteOf, type RunRecord } from "../../../run/run-record.ts";
import { decodeBody, sendTargets } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import {
  currentSegmentOf,
  readTails,
  type StoredSpan,
  type StoredTimeline,
} from "../../../storage/checkpoint/format/stored-timing-spans.ts";
import { findStartSeq } from "../../../storage/checkpoint/read/commit-reader.ts";
import type { NewCheckpoint, Saver } from "../../../storage/checkpoint/saver.ts";
import { readAnswer } from "../../../storage/waits/resumes/approver-documents.ts";
import { listHandoffs } from "../response-views.ts";
import { type CommitWithWrites, type Entry, type FoundSegment, SegmentReader } from "./segment-reader.ts";
import { listTimelineTasks } from "./tasks/read-tasks.ts";

type Step = Omit<TimelineStep, "segment">;

const maxTasks = 500;
/** A workflow that loops has a segment for each round. */
const maxSegments = 50;
/** No worker stores the end of a dead letter, and a retry removes its error from the record. */
const deadLetterFailure = "Too many attempts ended without finishing a task or storing other progress.";

/** The caller must have checked the residency rules of the run and its thread. */
export async function readTimeline(saver: Saver, run: RunRecord, after: number, nowMs: number): Promise<Timeline> {
  const { state, ticket } = run;
  const reader = new SegmentReader(saver, run, await findStartSeq(saver, run));
  const afterSeq = Math.max(reader.position.afterSeq, after % cursorsPerRecord);
  const from = { afterSeq, number: ticket + Math.floor(after / cursorsPerRecord) };
  let recent = after === 0 && state.attempt > maxSegments ? await reader.findLast(maxSegments - 1) : undefined;
  const steps: TimelineStep[] = [];
  const tasks = new TaskCollector(run, nowMs, after === 0 ? maxTasks : 0);
  if (state.base !== undefined) {
    for await (const entry of reader.read(from, tasks.add)) {
      if (recent && entry.number > ticket) break;
      steps.push(toStep(entry));
    }
    if (reader.isFull) recent = undefined;
    if (recent) for await (const entry of reader.read(recent, tasks.add)) steps.push(toStep(entry));
  }
  const { position, isFull, segments } = reader;
  const firstNumber = segments.findLast(({ number }) => number <= from.number)!.number;
  const isCovered = (number: number) =>
    (number === firstNumber || number >= (recent ?? from).number) && (!isFull || number <= position.number);
  const covered = segments.flatMap((segment, index) =>
    isCovered(segment.number) ? toSegment(saver, run, segment, segments[index + 1]) : [],
  );
  const progress = isFull ? "more" : isTerminal(state.status) ? "ended" : "live";
  return {
    segments: [...(await Promise.all(covered)), ...(isFull ? [] : describeCancelledPause(run, segments.at(-1)!))],
    steps,
    ...(recent && { isPartial: true }),
    ...(tasks.found.length > 0 && { tasks: tasks.found }),
    cursor: (position.number - ticket) * cursorsPerRecord + position.afterSeq,
    progress,
    endedAtMs: progress === "ended" ? state.outcome?.atMs : undefined,
    residency: await readResidencyReport(saver, run),
  };
}

/** Returns where the run's latest attempt executed, once it has stored anything. */
export async function readLastAttempt(saver: Saver, run: RunRecord): Promise<TimelineAttempt | undefined> {
  const { runId, threadId } = run.spec;
  const { claimSeq, outcome } = run.state;
  if (claimSeq === null) return undefined;
  const [first] = await saver.commits({ threadId, afterSeq: claimSeq, limit: 1 });
  if (first?.checkpoint.runId === runId && !first.hollow) return decodeBody(first.checkpoint).timeline?.attempt;
  const stored = outcome?.checkpointId ? await saver.get(threadId, "", outcome.checkpointId) : undefined;
  return readTails(run, stored?.writes ?? []).at(-1)?.attempt;
}

class TaskCollector {
  found: TimelineTask[] = [];
  readonly #snapshot: { readonly run: RunRecord; readonly nowMs: number };
  readonly #limit: number;
  readonly #checkpoints: Set<string> = new Set();

  constructor(run: RunRecord, nowMs: number, limit: number) {
    this.#snapshot = { run, nowMs };
    this.#limit = limit;
  }

  readonly add = ({ checkpoint: { ns, checkpointId }, writes }: CommitWithWrites): void => {
    const key = `${ns} ${checkpointId}`;
    if (writes.length === 0 || this.found.length >= this.#limit || this.#checkpoints.has(key)) return;
    this.#checkpoints.add(key);
    this.found = this.found.concat(listTimelineTasks(ns, writes, this.#snapshot)).slice(0, this.#limit);
  };
}

async function toSegment(
  saver: Saver,
  run: RunRecord,
  { number, startMs, attempt, answer, workerId, tail }: FoundSegment,
  next: FoundSegment | undefined,
): Promise<TimelineSegment> {
  const { state } = run;
  const isCurrent = number === currentSegmentOf(run).number;
  // The record may be older than the commits.
  const statusByRecord = isCurrent || state.pause ? state.status : "running";
  // A run can end during a pause, or after it without storing a step. Only its retry then says how it ended.
  const stopped = tail?.status === "interrupted" ? (next?.retried?.status ?? tail.status) : tail?.status;
  const status = stopped ?? (next ? (next.retried?.status ?? "interrupted") : statusByRecord);
  const outcome = isCurrent && status === state.status ? state.outcome : undefined;
  const former: FormerRetry | undefined = noteOf(state).formerRecords?.find(({ ticket }) => ticket === next?.number);
  const storedFailure = outcome?.error ? failureMessageOf(outcome.error) : (tail?.failure ?? former?.failure);
  const failure = storedFailure ?? (status === "dead" ? deadLetterFailure : undefined);
  return {
    number,
    status,
    startMs,
    ...(isEnding(status) && { endedAtMs: outcome?.atMs ?? next?.retried?.atMs ?? tail?.atMs, failure }),
    workerId: (isCurrent && state.status !== "queued" && state.owner) || workerId,
    history: attempt === undefined ? [] : listHandoffs(state, attempt, next?.attempt),
    // The timeline must stay readable when an approver's document is not.
    answer: answer && (await readAnswer(saver, run, answer).catch(() => undefined)),
  };
}

/** A paused run without a cleanup handler is cancelled without a wake-up. Its end is shown as a segment, which follows the pause. */
function describeCancelledPause({ state }: RunRecord, last: FoundSegment): TimelineSegment[] {
  const { status, outcome } = state;
  if (status !== "cancelled" || last.tail?.status !== "interrupted" || outcome?.atMs === undefined) return [];
  const failure = outcome.error && failureMessageOf(outcome.error);
  return [{ number: last.number + 1, status, startMs: outcome.atMs, endedAtMs: outcome.atMs, failure, history: [] }];
}

function toStep({ number: segment, commit, tail }: Entry): TimelineStep {
  const step = describeCheckpoint(commit.checkpoint);
  if (!tail) return { ...step, segment };
  const location = { checkpointId: "", parentId: step.checkpointId, ns: "", step: step.step + 1 };
  return { ...location, nodes: [], next: step.next, ...expandTiming(tail, tail.atMs), segment };
}

function describeCheckpoint(checkpoint: NewCheckpoint): Step {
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

function expandTiming(
  { attempt: stored, segment, spans }: StoredTimeline,
  atMs: number,
  ns = "",
): Pick<Step, "atMs" | "attempt" | "spans"> {
  // Users count attempts from each wake-up.
  const attempt = stored && { ...stored, attempt: stored.attempt - (segment?.attempt ?? 1) + 1 };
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

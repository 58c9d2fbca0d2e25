/** Lists a run's tasks and waits from the pending writes of its checkpoints. See `src/storage/checkpoint/format/stored-task-reports.ts`. */

import { START } from "../../../../engine/graph/execution-plan.ts";
import { invalid } from "../../../../errors.ts";
import { isInternalTask } from "../../../../run/api/run-labels.ts";
import {
  type ListTasksRequest,
  maxTasksPerPage,
  type RunTaskView,
  type TasksPage,
  type TimelineTask,
} from "../../../../run/api/run-tasks-api.ts";
import { isWriter, lastTicketOf, recordsOf } from "../../../../run/former-records.ts";
import { checkBoolean, checkCount } from "../../../../run/request/field-validators.ts";
import type { Json } from "../../../../run/request/json-types.ts";
import { isEnding, pastAttempts, type RunRecord } from "../../../../run/run-record.ts";
import { noHead } from "../../../../run/store/thread-claim-types.ts";
import { decodeValue } from "../../../../storage/checkpoint/codec/state-codec.ts";
import { toReaderJson } from "../../../../storage/checkpoint/codec/to-lossy-json.ts";
import { decodeChannel, decodeChannelValues } from "../../../../storage/checkpoint/format/decode-channel-values.ts";
import { logKeyOf } from "../../../../storage/checkpoint/format/stored-log-lines.ts";
import {
  type ReportedTask,
  readReportedTask,
  type TaskReport,
} from "../../../../storage/checkpoint/format/stored-task-reports.ts";
import { CommitReader, findEndSeq, isAfterRun } from "../../../../storage/checkpoint/read/commit-reader.ts";
import type { NewCheckpoint, Saver, StoredCommit, TaskWrites } from "../../../../storage/checkpoint/saver.ts";
import { collectWaits, type FoundWait } from "./collect-waits.ts";
import { countAttempts, listTaskAttempts } from "./list-task-attempts.ts";
import { createDiscardedSubgraphTest, markRetriedTasks } from "./mark-retried-tasks.ts";

/** A run, and the time at which it is shown. */
export interface RunSnapshot {
  readonly run: RunRecord;
  readonly nowMs: number;
}

/** A task before its result is converted. */
type FoundTask = Omit<RunTaskView, "result"> & { readonly result?: unknown };

interface Position {
  /** A place between two entries: after this commit, and after `offset` entries of the next one. */
  readonly afterSeq: number;
  readonly offset: number;
}

type Entry = FoundTask | FoundWait;

/** Entries in their order, each with the commit that holds it. */
interface Page {
  readonly entries: readonly (readonly [Entry, StoredCommit])[];
  readonly next?: Position | undefined;
}

type Collect = (commit: StoredCommit) => Promise<Entry[]>;

const defaultLimit = 50;
const maxValueChars = 16_384;

/** The caller must have checked the residency rules of the run and its thread. */
export async function readTasks(saver: Saver, snapshot: RunSnapshot, request: ListTasksRequest): Promise<TasksPage> {
  const { after, limit = defaultLimit, waits = false, latest = false, search, omitInternal = false } = request;
  checkCount("limit", limit, 1, maxTasksPerPage);
  checkBoolean("waits", waits);
  checkBoolean("latest", latest);
  checkBoolean("omitInternal", omitInternal);
  if (search !== undefined && typeof search !== "string") throw invalid("search", "must be a string");
  const cursor = after ? parseCursor(after) : undefined;
  const start = await findStart(saver, snapshot.run);
  const unapplied = after ? undefined : readUnappliedInput(snapshot.run);
  if (!start) return { ...(unapplied !== undefined && { input: unapplied }), tasks: [], running: [] };
  const { threadId } = snapshot.run.spec;
  const head = (await saver.head(threadId)) ?? noHead;
  // The first commit has the input and the step of the first round. It can be large, so it is read only once.
  let first: StoredCommit | undefined;
  const isDiscarded = createDiscardedSubgraphTest(saver, threadId);
  const discardedSubgraphs = new Set<string>();
  const collect: Collect = async (commit) => {
    if (commit.seq === start.afterSeq + 1 && isCommitOf(snapshot.run, commit)) first = commit;
    const { ns } = commit.checkpoint;
    let tasks = mergeTasks(ns, commit.writes, listExecutions(commit.writes, snapshot.run), snapshot);
    if (snapshot.run.state.woken && (await isDiscarded(ns))) {
      discardedSubgraphs.add(ns.split("|")[0]!);
      tasks = tasks.map((task) => ({ ...task, discarded: true }));
    }
    // A retry can start only in the current round, where this selector would mean another task.
    const isEarlierRound =
      snapshot.run.state.status !== "succeeded" && commit.checkpoint.checkpointId !== head.checkpointId;
    if (isEarlierRound) tasks = tasks.map(({ from: _from, ...task }) => task);
    if (omitInternal) tasks = tasks.filter((task) => task.status !== "succeeded" || !isInternalTask(task));
    if (search) return tasks.filter((task) => matches(task, search));
    return waits
      ? interleave(tasks, await collectWaits(saver, commit, { ...snapshot, headId: head.checkpointId }))
      : tasks;
  };
  const { entries, next } = latest
    ? await readBackward(
        saver,
        snapshot,
        cursor ?? { afterSeq: await findEndSeq(saver, snapshot.run), offset: 0 },
        start,
        limit,
        collect,
      )
    : await readForward(saver, snapshot, cursor ?? start, limit, collect);
  first ??= await findFirstCommit(saver, snapshot.run, start);
  const input = after || !first ? unapplied : await readInput(saver, threadId, first);
  const views = entries.map(([entry, commit]) => toView({ ...entry, ...describeRound(commit, first) }));
  return {
    ...(input !== undefined && { input }),
    tasks: views.filter((view) => "name" in view),
    running: next && !latest && !search ? await readRunning(saver, snapshot, next, limit, collect) : [],
    ...(waits && { waits: views.filter((view) => "kind" in view) }),
    ...(discardedSubgraphs.size > 0 && { discardedSubgraphs: [...discardedSubgraphs] }),
    ...(next && { next: `${next.afterSeq}.${next.offset}` }),
  };
}

/** Returns the tasks that the run has executed from one checkpoint, without their content. A task is listed once for each segment. */
export function listTimelineTasks(ns: string, writes: readonly TaskWrites[], snapshot: RunSnapshot): TimelineTask[] {
  const bySegment = Map.groupBy(listExecutions(writes, snapshot.run), ({ report }) =>
    segmentKeyOf(report, snapshot.run),
  );
  const tasks = [...bySegment.values()].flatMap((executions) => mergeTasks(ns, writes, executions, snapshot));
  return tasks.map(
    ({
      id: _id,
      logKey: _logKey,
      result: _result,
      error: _error,
      history: _history,
      from: _from,
      retryAtMs: _retryAtMs,
      ...timing
    }) => timing,
  );
}

async function readForward(
  saver: Saver,
  snapshot: RunSnapshot,
  from: Position,
  limit: number,
  collect: Collect,
): Promise<Page> {
  const reader = new CommitReader(saver, snapshot.run.spec.threadId, from.afterSeq);
  const entries: [Entry, StoredCommit][] = [];
  for await (const commit of reader.read()) {
    if (isAfterRun(commit, snapshot.run)) break;
    const offset = commit.seq === from.afterSeq + 1 ? from.offset : 0;
    const found = (await collect(commit)).slice(offset);
    const room = limit - entries.length;
    for (const entry of found.slice(0, room)) entries.push([entry, commit]);
    if (found.length > room) return { entries, next: { afterSeq: commit.seq - 1, offset: offset + room } };
  }
  return { entries, next: reader.isFull ? { afterSeq: reader.cursor, offset: 0 } : undefined };
}

async function readBackward(
  saver: Saver,
  snapshot: RunSnapshot,
  from: Position,
  start: Position,
  limit: number,
  collect: Collect,
): Promise<Page> {
  const reader = new CommitReader(saver, snapshot.run.spec.threadId, from.afterSeq + Math.sign(from.offset));
  const entries: [Entry, StoredCommit][] = [];
  for await (const commit of reader.readBackward(start.afterSeq)) {
    if (isAfterRun(commit, snapshot.run)) continue;
    const found = (await collect(commit)).slice(0, commit.seq > from.afterSeq ? from.offset : undefined);
    const offset = Math.max(0, found.length - (limit - entries.length));
    entries.unshift(...found.slice(offset).map((entry): [Entry, StoredCommit] => [entry, commit]));
    if (offset > 0) return { entries, next: { afterSeq: commit.seq - 1, offset } };
  }
  return { entries, next: reader.isFull ? { afterSeq: reader.cursor, offset: 0 } : undefined };
}

/** Puts each wait before the first task that started after it. The tasks keep their order. */
function interleave(tasks: readonly FoundTask[], waits: readonly FoundWait[]): Entry[] {
  const pending = waits.toSorted((a, b) => b.startMs - a.startMs);
  const entries: Entry[] = [];
  for (const task of tasks) {
    const startMs = task.history?.[0]?.startMs ?? task.startMs;
    while (pending.length > 0 && pending.at(-1)!.startMs < startMs) entries.push(pending.pop()!);
    entries.push(task);
  }
  return [...entries, ...pending.reverse()];
}

function matches({ name, id = "", status }: FoundTask, search: string): boolean {
  const text = search.toLowerCase();
  return status === text || name.toLowerCase().includes(text) || id.toLowerCase().includes(text);
}

/** Each round of a workflow is one superstep. */
function describeRound({ checkpoint }: StoredCommit, first: StoredCommit | undefined): { round?: number } {
  const round = first && hasInput(checkpoint) ? checkpoint.step - first.checkpoint.step + 1 : 1;
  return round > 1 ? { round } : {};
}

function isCommitOf(run: RunRecord, { checkpoint, hollow }: StoredCommit): boolean {
  return !hollow && isWriter(run, checkpoint.runId);
}

async function findFirstCommit(saver: Saver, run: RunRecord, start: Position): Promise<StoredCommit | undefined> {
  for await (const commit of new CommitReader(saver, run.spec.threadId, start.afterSeq).read()) {
    if (isCommitOf(run, commit)) return commit;
    if (isAfterRun(commit, run)) break;
  }
  return undefined;
}

function parseCursor(cursor: string): Position {
  const [, afterSeq, offset] = /^(\d{1,15})\.(\d{1,15})$/.exec(cursor) ?? [];
  if (afterSeq === undefined) throw invalid("after", "must be the `next` cursor from an earlier page of tasks");
  return { afterSeq: Number(afterSeq), offset: Number(offset) };
}

/** A resumed run stores its first tasks on the checkpoint that it builds on. Returns undefined if the run has not started. */
async function findStart(saver: Saver, { spec, state }: RunRecord): Promise<Position | undefined> {
  if (state.base === undefined) return undefined;
  if (spec.kind === "input" && state.attempt === 1) return { afterSeq: state.claimSeq ?? 0, offset: 0 };
  const base = state.base ? await saver.get(spec.threadId, "", state.base) : undefined;
  return { afterSeq: base ? base.checkpoint.seq - 1 : 0, offset: 0 };
}

/** A workflow keeps its input in the `START` channel. */
function hasInput({ ns, values, changes = {} }: NewCheckpoint): boolean {
  return ns === "" && (START in values || START in changes);
}

async function readInput(saver: Saver, threadId: string, { checkpoint }: StoredCommit): Promise<Json | undefined> {
  const { checkpointId, values } = checkpoint;
  if (!hasInput(checkpoint)) return undefined;
  if (values[START]) return toBoundedJson(decodeChannel(values[START], [], START));
  const stored = await saver.get(threadId, "", checkpointId);
  return stored && toBoundedJson(decodeChannelValues(stored.checkpoint)[START]);
}

/** A run that has ended without a commit has its input only in its record. A queued run shows it in `waiting`. */
function readUnappliedInput({ spec, state }: RunRecord): Json | undefined {
  const hasEndedEarly = isEnding(state.status) && state.status !== "succeeded" && !state.outcome?.checkpointId;
  return hasEndedEarly && spec.kind === "input" ? toBoundedJson(decodeValue(spec.input)) : undefined;
}

/** Only the current superstep and its subgraphs can have running tasks. */
async function readRunning(
  saver: Saver,
  snapshot: RunSnapshot,
  from: Position,
  limit: number,
  collect: Collect,
): Promise<RunTaskView[]> {
  const { spec, state } = snapshot.run;
  const current = state.status === "running" ? await saver.get(spec.threadId, "") : undefined;
  if (!current) return [];
  const running: FoundTask[] = [];
  const reader = new CommitReader(saver, spec.threadId, Math.max(from.afterSeq, current.checkpoint.seq - 1));
  for await (const commit of reader.read()) {
    const found = (await collect(commit)).slice(commit.seq === from.afterSeq + 1 ? from.offset : 0);
    for (const entry of found) if (entry.status === "running") running.push(entry);
    if (running.length >= limit) break;
  }
  return running.slice(0, limit).map(toView);
}

/** An attempt begins a segment unless the one before it was handed off. Each former record is one segment. */
function segmentKeyOf({ ticket, attempt }: TaskReport, run: RunRecord): string {
  if (ticket !== lastTicketOf(run)) return String(ticket);
  const handedOff = new Set(pastAttempts(run.state).map((past) => past.attempt));
  let first = attempt;
  while (handedOff.has(first - 1)) first--;
  return `${ticket} ${first}`;
}

/** Returns the latest report of each of the run's task executions, in order. */
function listExecutions(writes: readonly TaskWrites[], run: RunRecord): ReportedTask[] {
  const tickets = new Set(recordsOf(run).map(({ ticket }) => ticket));
  const reported = writes
    .flatMap((write) => readReportedTask(write) ?? [])
    .filter(({ report: { ticket } }) => tickets.has(ticket))
    .sort((a, b) => compareExecutions(a, b) || progressOf(a) - progressOf(b));
  return reported.filter((task, index) => {
    const following = reported[index + 1];
    return !following || compareExecutions(task, following) !== 0;
  });
}

/** Tasks are ordered by their first execution, so that a retry moves none to another page. */
function mergeTasks(
  ns: string,
  writes: readonly TaskWrites[],
  executions: readonly ReportedTask[],
  snapshot: RunSnapshot,
): FoundTask[] {
  const byTask = new Map<string, ReportedTask[]>();
  for (const execution of executions)
    byTask.set(execution.taskId, [...(byTask.get(execution.taskId) ?? []), execution]);
  const marksOf = markRetriedTasks(ns, writes, executions);
  return [...byTask].map(([taskId, own]) => ({
    ...mergeExecutions(own, snapshot),
    logKey: logKeyOf(taskId),
    ...(ns && { ns }),
    ...marksOf(taskId),
  }));
}

function compareExecutions({ report: a }: ReportedTask, { report: b }: ReportedTask): number {
  return a.ticket - b.ticket || a.attempt - b.attempt || a.order - b.order;
}

/** Orders the reports of one execution. Its result may have been stored after it was reported as stopped. */
function progressOf({ status, report }: ReportedTask): number {
  if (report.retryAtMs !== undefined) return report.attempts + 0.5;
  if (status === "running") return report.attempts;
  return Number.MAX_SAFE_INTEGER - Number(status !== "succeeded");
}

function mergeExecutions(executions: readonly ReportedTask[], { run, nowMs }: RunSnapshot): FoundTask {
  const statusOf = ({ status, report: { ticket, attempt, retryAtMs } }: ReportedTask) => {
    // A stored delay outlasts its worker, but not its run.
    if (retryAtMs !== undefined) return isEnding(run.state.status) ? "stopped" : status;
    const isLive = run.state.status === "running" && ticket === lastTicketOf(run) && attempt === run.state.attempt;
    return status === "running" && !isLive ? "stopped" : status;
  };
  const shown = executions.find(({ status }) => status === "succeeded") ?? executions.at(-1)!;
  const { name, result, error, report } = shown;
  const { id, startMs, retryAtMs } = report;
  const status = statusOf(shown);
  const attempts = countAttempts(executions).at(-1)!;
  const durationMs = status === "running" ? Math.max(report.durationMs, nowMs - startMs) : report.durationMs;
  return {
    name,
    ...(id !== undefined && { id }),
    status,
    attempts,
    startMs,
    durationMs,
    result,
    // A task that was stopped between two attempts keeps the error of the last one.
    ...(error && (status !== "stopped" || retryAtMs !== undefined) && { error }),
    ...(retryAtMs !== undefined && status !== "stopped" && { retryAtMs }),
    ...(attempts > 1 && { history: listTaskAttempts(executions, statusOf) }),
  };
}

function toView<T extends Entry>({ result, ...entry }: T): T & { readonly result?: Json } {
  return (result === undefined ? entry : { ...entry, result: toBoundedJson(result) }) as T & { readonly result?: Json };
}

export function toBoundedJson(value: unknown): Json {
  const json = toReaderJson(value);
  const text = JSON.stringify(json);
  return text.length > maxValueChars ? `${text.slice(0, maxValueChars).toWellFormed()}…` : json;
}

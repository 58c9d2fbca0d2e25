/**
 * The memory saver: the shortest statement of what every saver does, and the one the others are compared with.
 * Each method runs to its end without awaiting, so that it is atomic by itself.
 */
import { AgentmaticError, invalid } from "../errors.ts";
import { type Ids, systemPorts } from "../ports.ts";
import { checkStored } from "../residency/gates.ts";
import type { Taken } from "../run/claim.ts";
import {
  checkDocument,
  checkDocumentKey,
  type DocumentPut,
  type DocumentsQuery,
  documentQueryMax,
  documentRange,
  otherVersion,
  type StoredDocument,
} from "../run/documents.ts";
import { checkId, checkZone } from "../run/ids.ts";
import { added } from "../run/list.ts";
import {
  isTerminal,
  type RunOutcome,
  type RunRecord,
  type RunSpec,
  type RunState,
  type RunStatus,
} from "../run/record.ts";
import { type Admission, type Admitted, type Member, membersMax, type RunQuery, runQueryMax } from "../run/store.ts";
import { claimedState, initialState } from "../run/transitions.ts";
import { checkSizes } from "./limits.ts";
import { compareCodePoints, compareWrites } from "./order.ts";
import { checkPieces, fromRuns, toRuns } from "./pieces.ts";
import { checkPrune, type HistoryRow, hollowed, type Pruning, planPrune, planRunRemoval } from "./prune.ts";
import { copied, Pages, type Row, Rows } from "./rows.ts";
import {
  type Checkpoint,
  type CheckpointQuery,
  type Claim,
  type ClaimRequest,
  type Commit,
  type CommitsQuery,
  checkpointQueryMax,
  type ExpireRequest,
  type Fence,
  type NamespaceQuery,
  type NewCheckpoint,
  type PruneRequest,
  type Releases,
  type RenewRequest,
  type RenewResult,
  type Saver,
  type StoredCheckpoint,
  type StoredCommit,
  type StoreIdentity,
  type TaskWrites,
  type TaskWritesRequest,
  type ThreadHead,
  type ThreadsQuery,
  threadQueryMax,
  type WriteResult,
} from "./saver.ts";
import { Slab } from "./slab.ts";

interface Thread {
  epoch: number;
  /** A tombstone: nothing but the epoch is left. */
  deleted: boolean;
  touchedMs: number;
  /** "" while nobody holds the thread. */
  nonce: string;
  head: ThreadHead;
  activeRun: string | null;
  /** Runs behind the active one, in the order of admission; made for the first of them. */
  waiting: string[] | undefined;
  nextTicket: number;
  readonly rows: Rows;
  /** The number of the newest commit of the root graph; 0 without one. */
  newestRoot: number;
  /** The same for subgraphs, by namespace; made for the first one, as there are threads by the million. */
  newest: Map<string, number> | undefined;
  /** By checkpoint key, then by task and kind; made for the first of them, too. */
  writes: Map<string, Map<string, TaskWrites>> | undefined;
}

interface Run {
  readonly spec: RunSpec;
  readonly thread: Thread;
  state: RunState;
  readonly ticket: number;
}

/** What several `MemorySaver`s of one process share, as clients share a server. */
export class MemoryStore {
  readonly threads: Map<string, Thread> = new Map();
  readonly runs: Map<string, Run> = new Map();
  readonly members: Map<string, number> = new Map();
  readonly documents: Map<string, StoredDocument> = new Map();
  readonly #listeners: Set<(threadId: string) => void> = new Set();
  readonly releases: Releases = {
    listen: (listener) => {
      // One that is added twice is called twice, until each is taken away.
      const own = (threadId: string) => listener(threadId);
      this.#listeners.add(own);
      return () => this.#listeners.delete(own);
    },
  };
  /** Of the runs' inputs. */
  readonly slab: Slab = new Slab();
  readonly pages: Pages = new Pages();
  readonly id: string;

  constructor(ids: Ids = systemPorts.ids) {
    this.id = ids.next();
  }

  /** That a thread has come to its next run: after the step that it tells of, which is not to be entered from within. */
  tell(threadId: string): void {
    for (const listener of this.#listeners) {
      queueMicrotask(() => {
        if (this.#listeners.has(listener)) listener(threadId);
      });
    }
  }
}

export interface MemorySaverOptions {
  store?: MemoryStore;
  zone?: string;
  region?: string;
  /** Test hook: writes are taken whatever their fence and head, to show what fences are for. */
  unsafeWithoutFence?: boolean;
  /** Test hook: runs are kept whatever their residency rule says, to show what the store's own look at it is for. */
  unsafeWithoutResidency?: boolean;
}

const emptyHead: ThreadHead = { commitId: null, seq: 0, checkpointId: null, runId: null };
const ok: WriteResult = { ok: true };

export class MemorySaver implements Saver {
  readonly kind = "memory";
  readonly shared = false;
  readonly #store: MemoryStore;
  readonly #zone: string;
  readonly #region: string;
  readonly #unfenced: boolean;
  readonly #ungated: boolean;
  readonly releases: Releases;

  constructor(options: MemorySaverOptions = {}) {
    this.#store = options.store ?? new MemoryStore();
    this.releases = this.#store.releases;
    this.#zone = options.zone ?? "";
    this.#region = options.region ?? "";
    this.#unfenced = options.unsafeWithoutFence ?? false;
    this.#ungated = options.unsafeWithoutResidency ?? false;
  }

  async setup(): Promise<void> {}

  async close(): Promise<void> {}

  async identity(): Promise<StoreIdentity> {
    return { id: this.#store.id, zone: this.#zone, region: this.#region, format: 1 };
  }

  async admit(admission: Admission): Promise<Admitted> {
    const { spec, claimer } = admission;
    const { threadId, runId } = spec;
    this.#checkIds(threadId, runId);
    if (spec.residency && !this.#ungated) checkStored(spec.residency, this.#region);
    const existing = this.#existing(spec);
    const run = existing ?? this.#admit(admission);
    const { thread } = run;
    const mine = !existing || thread.nonce === claimer?.nonce;
    const created = !existing;
    if (!claimer || thread.activeRun !== runId || !mine) return { record: this.#record(run), created };
    const claim = this.#claim({ ...claimer, threadId, runId, attempt: run.state.attempt });
    return { record: this.#record(run), created, claim };
  }

  #existing({ runId, inputHash }: RunSpec): Run | undefined {
    const existing = this.#store.runs.get(runId);
    if (!existing || existing.spec.inputHash === inputHash) return existing;
    throw new AgentmaticError("AlreadyExists", `runId: ${runId} was admitted with another input`);
  }

  #admit({ spec, coordinator, whenBusy }: Admission): Run {
    const thread = this.#thread(spec.threadId);
    if (thread.activeRun !== null && whenBusy === "reject") {
      throw new AgentmaticError("ThreadBusy", `thread ${spec.threadId} has the active run ${thread.activeRun}`);
    }
    const run: Run = {
      spec: { ...spec, input: this.#store.slab.copy(spec.input) },
      thread,
      state: initialState(coordinator),
      ticket: thread.nextTicket++,
    };
    this.#store.runs.set(spec.runId, run);
    thread.touchedMs = Math.max(thread.touchedMs, spec.createdAtMs);
    thread.deleted = false;
    if (thread.activeRun === null) thread.activeRun = spec.runId;
    else thread.waiting = added(thread.waiting ?? [], spec.runId);
    return run;
  }

  async getRun(runId: string): Promise<RunRecord | undefined> {
    this.#checkIds(runId);
    const run = this.#store.runs.get(runId);
    return run && this.#record(run);
  }

  async listRuns(query: RunQuery): Promise<readonly RunRecord[]> {
    checkLimit(query.limit, runQueryMax);
    return [...this.#store.runs.values()]
      .filter((run) => matches(run, query))
      .sort((a, b) => compareCodePoints(a.spec.runId, b.spec.runId))
      .slice(0, query.limit)
      .map((run) => this.#record(run));
  }

  async updateRun(runId: string, next: RunState): Promise<RunRecord> {
    this.#checkIds(runId);
    const run = this.#store.runs.get(runId);
    if (!run) throw new AgentmaticError("NotFound", `run ${runId} is not in the store`);
    if (isTerminal(run.state.status) || run.state.revision !== next.revision - 1) {
      throw new AgentmaticError("Conflict", `run ${runId} changed: it is at revision ${run.state.revision}`);
    }
    // The lease belongs to the worker that renews it, whatever a coordinator read before.
    run.state = { ...next, lease: run.state.lease };
    if (isTerminal(next.status)) this.#release(run, true);
    return this.#record(run);
  }

  async beat(memberId: string): Promise<number> {
    const { members } = this.#store;
    const beat = (members.get(memberId) ?? 0) + 1;
    members.delete(memberId);
    members.set(memberId, beat);
    for (const oldest of members.keys()) {
      if (members.size <= membersMax) break;
      members.delete(oldest);
    }
    return beat;
  }

  async members(): Promise<readonly Member[]> {
    return [...this.#store.members].map(([id, beat]) => ({ id, beat }));
  }

  async removeMember(memberId: string): Promise<void> {
    this.#store.members.delete(memberId);
  }

  async getDocument(key: string): Promise<StoredDocument | undefined> {
    checkDocumentKey(key);
    const found = this.#store.documents.get(key);
    return found && { ...found, value: found.value.slice() };
  }

  async putDocument(put: DocumentPut): Promise<void> {
    checkDocument(put);
    const { key, version, expected, value } = put;
    const found = this.#store.documents.get(key)?.version ?? null;
    if (found === version) return;
    if (found !== expected) throw otherVersion(key);
    this.#store.documents.set(key, { key, version, value: value.slice() });
  }

  async deleteDocument(key: string, expected: string): Promise<void> {
    checkDocumentKey(key);
    const found = this.#store.documents.get(key);
    if (found && found.version !== expected) throw otherVersion(key);
    this.#store.documents.delete(key);
  }

  async listDocuments(query: DocumentsQuery): Promise<readonly StoredDocument[]> {
    checkLimit(query.limit, documentQueryMax);
    const { from, after } = documentRange(query);
    return [...this.#store.documents.values()]
      .filter(({ key }) => key.startsWith(from) && compareCodePoints(key, after) > 0)
      .sort((a, b) => compareCodePoints(a.key, b.key))
      .slice(0, query.limit)
      .map((found) => ({ ...found, value: found.value.slice() }));
  }

  async claim(request: ClaimRequest): Promise<Claim> {
    this.#checkIds(request.threadId, request.runId);
    const taken = this.#claim(request);
    return { ...taken, record: this.#record(this.#store.runs.get(request.runId)!) };
  }

  #claim(request: ClaimRequest): Taken {
    if (request.nonce === "") throw invalid("nonce", "is empty");
    const run = this.#store.runs.get(request.runId);
    const thread = run?.thread;
    if (!thread || !run || run.spec.threadId !== request.threadId || thread.activeRun !== request.runId) {
      throw stale(request, "it is not the thread's active run");
    }
    if (isTerminal(run.state.status)) throw stale(request, `it is ${run.state.status}`);
    if (run.state.attempt !== request.attempt) throw stale(request, `its attempt is ${run.state.attempt}`);
    if (thread.nonce !== request.nonce) {
      thread.epoch = Math.max(thread.epoch + 1, request.proposedEpoch ?? 0);
      thread.nonce = request.nonce;
      run.state = claimedState(run, request.owner, thread.head);
    }
    const fence: Fence = { threadId: request.threadId, epoch: thread.epoch, nonce: thread.nonce };
    return { fence, head: thread.head };
  }

  async renew(batch: readonly RenewRequest[]): Promise<readonly RenewResult[]> {
    return batch.map(({ fence, runId }): RenewResult => {
      const thread = this.#store.threads.get(fence.threadId);
      const run = this.#store.runs.get(runId);
      if (!thread || !run || thread.activeRun !== runId || !holds(thread, fence)) return refused(fence);
      run.state = { ...run.state, lease: run.state.lease + 1 };
      return { ok: true, cancelRequested: run.state.cancelRequested };
    });
  }

  async putWrites(batch: readonly TaskWritesRequest[]): Promise<readonly WriteResult[]> {
    return batch.map(({ fence, writes }): WriteResult => {
      const tooBig = checkSizes({ writes });
      if (tooBig) return { ok: false, error: tooBig };
      const thread = this.#store.threads.get(fence.threadId);
      if (!thread || !(this.#unfenced || holds(thread, fence))) return refused(fence);
      for (const write of writes) put(thread, write);
      return ok;
    });
  }

  commit(batch: readonly Commit[]): readonly WriteResult[] | Promise<readonly WriteResult[]> {
    return batch.length === 1 ? [this.#commit(batch[0]!)] : batch.map(this.#commit, this);
  }

  #commit(commit: Commit): WriteResult {
    const { fence, checkpoint, finish } = commit;
    const thread = this.#store.threads.get(fence.threadId);
    if (!thread) return refused(fence);
    // A finishing commit leaves no holder behind, so its repetition is known by the commit id alone: ids are random.
    const { head } = thread;
    if (head.seq === commit.seq && head.commitId === commit.commitId && thread.epoch === fence.epoch) return ok;
    const wrong = (checkpoint && checkPieces(checkpoint, commit.seq)) ?? checkSizes(commit);
    if (wrong) return { ok: false, error: wrong };
    if (!this.#unfenced) {
      if (!holds(thread, fence)) return refused(fence);
      if (head.seq !== commit.seq - 1 || head.commitId !== commit.expectedHead) {
        return { ok: false, error: new AgentmaticError("Conflict", `thread ${fence.threadId}: the head is another`) };
      }
    }
    const run = finish && this.#store.runs.get(finish.runId);
    if (finish && !(run && thread.activeRun === finish.runId)) {
      const text = `finish.runId: ${finish.runId} is not the run that holds thread ${fence.threadId}`;
      return { ok: false, error: new AgentmaticError("InvalidArgument", text) };
    }
    const root = checkpoint?.ns === "";
    thread.head = {
      commitId: commit.commitId,
      seq: commit.seq,
      checkpointId: root ? checkpoint.checkpointId : head.checkpointId,
      runId: root ? checkpoint.runId : head.runId,
    };
    if (checkpoint) {
      thread.rows.set(rowOf(checkpoint, commit.seq, fence.epoch));
      setNewest(thread, checkpoint.ns, commit.seq);
      thread.touchedMs = Math.max(thread.touchedMs, checkpoint.atMs ?? 0);
    }
    if (commit.writes) for (const write of commit.writes) put(thread, write);
    if (finish && run) this.#finish(run, finish.status, finish.outcome);
    return ok;
  }

  #finish(run: Run, status: RunStatus, outcome: RunOutcome): void {
    run.state = { ...run.state, status, outcome, revision: run.state.revision + 1 };
    this.#release(run, false);
  }

  /** Ends the run's hold on its thread; `fenceOut` raises the epoch where the holder did not end it itself. */
  #release(run: Run, fenceOut: boolean): void {
    const { thread } = run;
    if (thread.activeRun !== run.spec.runId) {
      thread.waiting = thread.waiting?.filter((runId) => runId !== run.spec.runId);
      return;
    }
    thread.nonce = "";
    if (fenceOut) thread.epoch += 1;
    // In the order of their tickets: the first that is not over.
    const next = thread.waiting?.shift();
    thread.activeRun = next ?? null;
    if (next !== undefined) this.#store.tell(run.spec.threadId);
  }

  async head(threadId: string): Promise<ThreadHead | undefined> {
    this.#checkIds(threadId);
    const thread = this.#store.threads.get(threadId);
    return thread && thread.head.seq > 0 ? thread.head : undefined;
  }

  async get(threadId: string, ns: string, checkpointId?: string): Promise<StoredCheckpoint | undefined> {
    this.#checkIds(threadId);
    const thread = this.#store.threads.get(threadId);
    if (!thread) return undefined;
    const wanted = checkpointId ?? (ns === "" ? thread.head.checkpointId : undefined);
    const found = wanted === null ? undefined : rowAt(thread, ns, wanted);
    return found && this.#stored(threadId, thread, found);
  }

  async list({ threadId, ns = "", before, runId, limit }: CheckpointQuery): Promise<readonly StoredCheckpoint[]> {
    this.#checkIds(threadId);
    checkLimit(limit, checkpointQueryMax);
    const thread = this.#store.threads.get(threadId);
    if (!thread) return [];
    const rows = thread.rows
      .all()
      .filter((row) => row.checkpoint.ns === ns && !row.hollow)
      .sort((a, b) => b.seq - a.seq);
    const from = before === undefined ? 0 : rows.findIndex((row) => row.checkpoint.checkpointId === before) + 1;
    if (before !== undefined && from === 0) return [];
    const found = rows.slice(from).filter(({ checkpoint }) => runId === undefined || checkpoint.runId === runId);
    return found.slice(0, limit).map((row) => this.#stored(threadId, thread, row));
  }

  async namespaces({ threadId, afterSeq, limit }: NamespaceQuery): Promise<readonly string[]> {
    this.#checkIds(threadId);
    checkLimit(limit, checkpointQueryMax);
    const rows = this.#store.threads.get(threadId)?.rows.all() ?? [];
    const there = rows.filter(({ seq, hollow }) => seq > afterSeq && !hollow);
    const found = new Set(there.map(({ checkpoint }) => checkpoint.ns));
    return [...found].sort(compareCodePoints).slice(0, limit);
  }

  async deleteThread(threadId: string): Promise<void> {
    this.#checkIds(threadId);
    const thread = this.#store.threads.get(threadId);
    if (!thread) return;
    checkIdle(threadId, thread.activeRun);
    for (const [runId, run] of this.#store.runs) if (run.spec.threadId === threadId) this.#store.runs.delete(runId);
    thread.rows.clear();
    thread.newestRoot = 0;
    thread.newest = undefined;
    thread.writes = undefined;
    thread.head = emptyHead;
    thread.nonce = "";
    thread.epoch += 1;
    thread.deleted = true;
  }

  async commits({ threadId, afterSeq, limit }: CommitsQuery): Promise<readonly StoredCommit[]> {
    this.#checkIds(threadId);
    checkLimit(limit, checkpointQueryMax);
    const thread = this.#store.threads.get(threadId);
    const rows = (thread?.rows.all() ?? []).filter(({ seq }) => seq > afterSeq).sort((a, b) => a.seq - b.seq);
    return rows.slice(0, limit).map((row) => {
      const { seq, epoch, checkpoint, hollow = false } = row;
      const writes = hollow ? [] : sortedWrites(thread!, checkpoint);
      return { seq, epoch, hollow, checkpoint: { ...copied(checkpoint), ...deltasOf(row) }, writes };
    });
  }

  async threads({ after, limit }: ThreadsQuery): Promise<readonly string[]> {
    checkLimit(limit, threadQueryMax);
    const ids = [...this.#store.threads].filter(([, { head }]) => head.seq > 0).map(([id]) => id);
    const wanted = after === undefined ? ids : ids.filter((id) => compareCodePoints(id, after) > 0);
    return wanted.sort(compareCodePoints).slice(0, limit);
  }

  async prune(request: PruneRequest): Promise<number> {
    this.#checkIds(request.threadId);
    checkPrune(request);
    const thread = this.#store.threads.get(request.threadId);
    if (!thread) return 0;
    checkIdle(request.threadId, thread.activeRun);
    return this.#remove(thread, planPrune(historyOf(thread), thread.head.checkpointId, request));
  }

  async deleteRun(runId: string): Promise<void> {
    this.#checkIds(runId);
    const run = this.#store.runs.get(runId);
    if (!run) return;
    const { thread } = run;
    checkIdle(run.spec.threadId, thread.activeRun);
    this.#remove(thread, planRunRemoval(historyOf(thread), thread.head.checkpointId, runId));
    this.#store.runs.delete(runId);
  }

  async touch(threadId: string, atMs: number): Promise<void> {
    this.#checkIds(threadId);
    const thread = this.#store.threads.get(threadId);
    if (thread) thread.touchedMs = Math.max(thread.touchedMs, atMs);
  }

  async expire({ beforeMs, limit }: ExpireRequest): Promise<readonly string[]> {
    checkLimit(limit, threadQueryMax);
    const old = [...this.#store.threads].filter(
      ([, thread]) => thread.activeRun === null && thread.touchedMs < beforeMs && !thread.deleted,
    );
    const ids = old
      .map(([id]) => id)
      .sort(compareCodePoints)
      .slice(0, limit);
    for (const id of ids) await this.deleteThread(id);
    return ids;
  }

  #remove(thread: Thread, { removed, hollow, checkpoints }: Pruning): number {
    for (const seq of [...removed, ...hollow.keys()]) {
      const { checkpoint } = thread.rows.get(seq)!;
      thread.writes?.delete(writesKey(checkpoint));
    }
    for (const seq of removed) thread.rows.delete(seq);
    for (const [seq, needs] of hollow) {
      const row = thread.rows.get(seq)!;
      const { deltas: _deltas, ...own } = row;
      thread.rows.set({ ...own, hollow: true, checkpoint: hollowed(row.checkpoint, needs) });
    }
    thread.newestRoot = 0;
    thread.newest = undefined;
    for (const { seq, checkpoint, hollow: gone } of thread.rows.all()) {
      if (!gone && seq > newestOf(thread, checkpoint.ns)) setNewest(thread, checkpoint.ns, seq);
    }
    return checkpoints;
  }

  #stored(threadId: string, thread: Thread, row: Row): StoredCheckpoint {
    const { checkpoint, seq, epoch } = row;
    const values = Object.entries(checkpoint.versions).map(([channel, version]): [string, Uint8Array] => {
      const from = thread.rows.get(version)?.checkpoint.values;
      if (!from || !Object.hasOwn(from, channel)) {
        throw new AgentmaticError("DataLoss", `thread ${threadId}: channel ${channel} of commit ${version} is missing`);
      }
      return [channel, from[channel]!.slice()];
    });
    const listed = deltasOf(row);
    const pieces = Object.entries(listed.deltas ?? {}).map(([channel, seqs]): [string, Uint8Array[]] => [
      channel,
      seqs.map((at) => pieceAt(thread, threadId, channel, at)),
    ]);
    const writes = sortedWrites(thread, checkpoint);
    const { changes: _changes, ...own } = copied(checkpoint);
    const parts = { values: Object.fromEntries(values), pieces: Object.fromEntries(pieces) };
    const full: Checkpoint = { ...own, ...listed, ...parts, threadId, seq, epoch };
    return { checkpoint: full, writes };
  }

  #thread(threadId: string): Thread {
    let thread = this.#store.threads.get(threadId);
    if (!thread) {
      thread = {
        epoch: 0,
        deleted: false,
        touchedMs: 0,
        nonce: "",
        head: emptyHead,
        activeRun: null,
        waiting: undefined,
        nextTicket: 1,
        rows: new Rows(this.#store.pages),
        newestRoot: 0,
        newest: undefined,
        writes: undefined,
      };
      this.#store.threads.set(threadId, thread);
    }
    return thread;
  }

  #record(run: Run): RunRecord {
    const { thread } = run;
    const active = thread.activeRun === run.spec.runId;
    const spec = { ...run.spec, input: run.spec.input.slice() };
    return { spec, state: run.state, ticket: run.ticket, active, headSeq: thread.head.seq };
  }

  #checkIds(...ids: string[]): void {
    for (const id of ids) {
      checkId("id", id);
      checkZone(this.#zone, id, id);
    }
  }
}

function newestOf(thread: Thread, ns: string): number {
  return ns === "" ? thread.newestRoot : (thread.newest?.get(ns) ?? 0);
}

function setNewest(thread: Thread, ns: string, seq: number): void {
  if (ns === "") {
    thread.newestRoot = seq;
    return;
  }
  thread.newest ??= new Map();
  thread.newest.set(ns, seq);
}

/** The named checkpoint, or the newest of the namespace. */
function rowAt(thread: Thread, ns: string, checkpointId: string | undefined): Row | undefined {
  const newest = newestOf(thread, ns);
  if (checkpointId === undefined || thread.rows.made(newest, checkpointId)) return thread.rows.get(newest);
  // An index by id would cost each commit more than this look costs those who go back.
  let found: Row | undefined;
  for (const row of thread.rows.all()) {
    const { checkpoint, hollow } = row;
    if (checkpoint.checkpointId === checkpointId && checkpoint.ns === ns && !hollow) found = row;
  }
  return found;
}

function rowOf(checkpoint: NewCheckpoint, seq: number, epoch: number): Row {
  // Most have none, and to take an object apart costs more than all else here.
  if (!checkpoint.deltas) return { checkpoint, seq, epoch };
  const { deltas, ...own } = checkpoint;
  return { checkpoint: own, seq, epoch, deltas: mapped(deltas, toRuns) };
}

function deltasOf({ deltas }: Row): Pick<NewCheckpoint, "deltas"> {
  return deltas ? { deltas: mapped(deltas, fromRuns) } : {};
}

/** From entries, not by assignment: a channel may be called `__proto__`. */
function mapped<T, R>(byName: Readonly<Record<string, T>>, change: (value: T) => R): Readonly<Record<string, R>> {
  return Object.fromEntries(Object.entries(byName).map(([name, value]) => [name, change(value)]));
}

function pieceAt(thread: Thread, threadId: string, channel: string, seq: number): Uint8Array {
  const from = thread.rows.get(seq)?.checkpoint.changes;
  if (from && Object.hasOwn(from, channel)) return from[channel]!.slice();
  throw new AgentmaticError(
    "DataLoss",
    `thread ${threadId}: a piece of channel ${channel}, of commit ${seq}, is missing`,
  );
}

function put(thread: Thread, write: TaskWrites): void {
  const key = writesKey(write);
  thread.writes ??= new Map();
  const tasks = thread.writes.get(key) ?? new Map<string, TaskWrites>();
  thread.writes.set(key, tasks);
  tasks.set(JSON.stringify([write.taskId, write.kind]), { ...write, data: write.data.slice() });
}

function writesKey({ ns, checkpointId }: { ns: string; checkpointId: string }): string {
  return `${ns.length} ${ns}${checkpointId}`;
}

/** The reader's own. */
function sortedWrites(thread: Thread, checkpoint: Pick<NewCheckpoint, "ns" | "checkpointId">): TaskWrites[] {
  const writes = [...(thread.writes?.get(writesKey(checkpoint))?.values() ?? [])].sort(compareWrites);
  return writes.map((write) => ({ ...write, data: write.data.slice() }));
}

function historyOf(thread: Thread): HistoryRow[] {
  const rows = thread.rows.all().sort((a, b) => a.seq - b.seq);
  return rows.map((row) => {
    const { seq, checkpoint, hollow = false } = row;
    return { ...checkpoint, ...deltasOf(row), seq, hollow, atMs: checkpoint.atMs ?? 0 };
  });
}

function holds(thread: Thread, fence: Fence): boolean {
  return thread.epoch === fence.epoch && thread.nonce === fence.nonce && thread.nonce !== "";
}

function refused(fence: Fence): { ok: false; error: AgentmaticError } {
  const message = `thread ${fence.threadId}: the claim of epoch ${fence.epoch} is over`;
  return { ok: false, error: new AgentmaticError("FencedOut", message, { details: { epoch: fence.epoch } }) };
}

function stale({ runId, attempt }: ClaimRequest, why: string): AgentmaticError {
  return new AgentmaticError("StaleAttempt", `run ${runId} cannot be claimed for attempt ${attempt}: ${why}`);
}

function matches({ spec, state }: Run, query: RunQuery): boolean {
  if (query.statuses && !query.statuses.includes(state.status)) return false;
  if (query.threadId !== undefined && spec.threadId !== query.threadId) return false;
  if (query.coordinator !== undefined && state.coordinator !== query.coordinator) return false;
  if (query.notCoordinator !== undefined && state.coordinator === query.notCoordinator) return false;
  return query.after === undefined || compareCodePoints(spec.runId, query.after) > 0;
}

/** P3: throws `ThreadBusy` while a run of the thread is not over. */
export function checkIdle(threadId: string, activeRun: string | null): void {
  if (activeRun === null) return;
  throw new AgentmaticError("ThreadBusy", `thread ${threadId} has the active run ${activeRun}`);
}

/** Throws `InvalidArgument` unless `limit` is a whole number from 1 to `max`. */
export function checkLimit(limit: number, max: number): void {
  if (!Number.isInteger(limit) || limit < 1 || limit > max) throw invalid("limit", `must be from 1 to ${max}`);
}

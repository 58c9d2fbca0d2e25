/** Answers searches on a saver without indexes by reading its runs and thread records. It defines what an index returns. */
import type { Saver } from "../checkpoint/saver.ts";
import {
  newestFirst,
  type SearchHit,
  type SearchIndex,
  type SearchQuery,
  type ThreadHit,
} from "../checkpoint/search-index-interface.ts";
import { AgentmaticError } from "../errors.ts";
import type { ThreadStatus } from "../run/api/thread-search-and-store-api.ts";
import { isPlaceholderRun } from "../run/lifecycle/claim-only-runs.ts";
import { metadataTerms } from "../run/request/metadata.ts";
import { isTerminal, type RunRecord, type RunStatus } from "../run/run-record.ts";
import { eachDocument } from "../run/store/document-scans-and-updates.ts";
import { threadOf } from "../run/store/langgraph-thread-ids.ts";
import { eachRun } from "../run/store/run-store-interface.ts";
import {
  decodeThreadRecord,
  loadThreadRecord,
  type ThreadRecord,
  threadRecordPrefix,
} from "../run/store/thread-record.ts";

const runsPerPage = 500;
const maxScannedRuns = 250_000;

/** What a thread search keeps of each run, so that inputs do not stay in memory. */
interface RunSummary extends SearchHit {
  readonly ticket: number;
  readonly status: RunStatus;
  readonly graph: string;
  /** True for a state update, and for input that was cancelled before it started. */
  readonly keepsStatus: boolean;
}

export function scanningIndex(saver: Saver): SearchIndex {
  return { runs: (query) => searchRuns(saver, query), threads: (query) => searchThreads(saver, query) };
}

async function searchRuns(saver: Saver, query: SearchQuery<RunStatus>): Promise<SearchHit[]> {
  const { threadId, statuses, graph, tenantPrefix = "", terms } = query;
  const hits: SearchHit[] = [];
  for await (const { spec } of scanRuns(saver, threadId, statuses)) {
    if (isPlaceholderRun(spec) || !spec.threadId.startsWith(tenantPrefix)) continue;
    if (graph !== undefined && spec.graph.name !== graph) continue;
    if (terms.every((term) => spec.terms?.includes(term))) hits.push({ id: spec.runId, createdAtMs: spec.createdAtMs });
  }
  return inOrder(hits, query).slice(0, query.limit);
}

async function searchThreads(saver: Saver, query: SearchQuery<ThreadStatus>): Promise<ThreadHit[]> {
  const { threadId, graph, statuses, tenantPrefix = "", terms, limit } = query;
  // Only threads with a record can match metadata, so runs are then read for one thread at a time until the page is full.
  const allRuns = terms.length === 0 ? await runsByThread(saver, threadId) : undefined;
  const threads = new Map<string, SearchHit>();
  for (const [id, [first]] of allRuns ?? []) threads.set(id, { id, createdAtMs: first!.createdAtMs });
  for await (const [id, { metadata, createdAtMs }] of scanRecords(saver, query)) {
    const present = terms.length > 0 ? metadataTerms(metadata) : [];
    if (terms.every((term) => present.includes(term))) threads.set(id, { id, createdAtMs });
  }
  const hits: ThreadHit[] = [];
  for (const { id, createdAtMs } of inOrder([...threads.values()], query)) {
    if (!id.startsWith(tenantPrefix) || threadOf(id) !== undefined) continue;
    const runs = (allRuns ?? (await runsByThread(saver, id))).get(id) ?? [];
    const last = runs.at(-1);
    const status = threadStatus(runs);
    if ((graph !== undefined && last?.graph !== graph) || (statuses && !statuses.includes(status))) continue;
    if (hits.push({ id, createdAtMs, status, lastRunId: last?.id }) === limit) break;
  }
  return hits;
}

/** Groups the runs of one thread or all, in admission order. */
async function runsByThread(saver: Saver, threadId: string | undefined): Promise<Map<string, RunSummary[]>> {
  const threads = new Map<string, RunSummary[]>();
  for await (const { spec, state, ticket } of scanRuns(saver, threadId)) {
    const runs = threads.get(spec.threadId) ?? [];
    runs.push({
      id: spec.runId,
      createdAtMs: spec.createdAtMs,
      ticket,
      status: state.status,
      graph: spec.graph.name,
      keepsStatus:
        spec.kind === "update" || (spec.kind === "input" && state.status === "cancelled" && state.base === undefined),
    });
    threads.set(spec.threadId, runs);
  }
  for (const runs of threads.values()) runs.sort((a, b) => a.ticket - b.ticket);
  return threads;
}

async function* scanRecords(
  saver: Saver,
  { threadId, tenantPrefix = "" }: SearchQuery<ThreadStatus>,
): AsyncGenerator<[string, ThreadRecord], void> {
  if (threadId !== undefined) {
    const record = await loadThreadRecord(saver, threadId);
    if (record) yield [threadId, record];
    return;
  }
  for await (const document of eachDocument(saver, threadRecordPrefix + tenantPrefix)) {
    yield [document.key.slice(threadRecordPrefix.length), decodeThreadRecord(document)];
  }
}

async function* scanRuns(
  saver: Saver,
  threadId?: string,
  statuses?: readonly RunStatus[],
): AsyncGenerator<RunRecord, void> {
  let scanned = 0;
  for await (const run of eachRun(saver, {
    ...(threadId && { threadId }),
    ...(statuses && { statuses }),
    limit: runsPerPage,
  })) {
    if (++scanned > maxScannedRuns) {
      const text = `The ${saver.kind} store has no search index, and this search would read more than ${maxScannedRuns} runs. Narrow it, expire old runs, or use Postgres or SQLite.`;
      throw new AgentmaticError("FailedPrecondition", text);
    }
    yield run;
  }
}

function threadStatus(runs: readonly RunSummary[]): ThreadStatus {
  if (runs.some(({ status }) => !isTerminal(status))) return "busy";
  return threadStatusAfter(runs.findLast(({ keepsStatus }) => !keepsStatus)?.status ?? "succeeded");
}

/** Returns the status of a thread whose latest run has this status. */
export function threadStatusAfter(last: RunStatus): ThreadStatus {
  if (!isTerminal(last)) return "busy";
  if (last === "failed" || last === "dead") return "error";
  return last === "interrupted" ? "interrupted" : "idle";
}

function inOrder(hits: readonly SearchHit[], { sinceMs = 0, after }: SearchQuery<string>): SearchHit[] {
  const inRange = hits.filter((hit) => hit.createdAtMs >= sinceMs && (!after || newestFirst(after, hit) < 0));
  return inRange.sort(newestFirst);
}

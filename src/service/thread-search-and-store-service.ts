/** Implements thread records, search and the long-term store on a coordinator's saver. */

import { decodeBody } from "../checkpoint/checkpoint-body.ts";
import { findCompanionByName, touchThread } from "../checkpoint/langgraph/companion-thread.ts";
import type { Saver } from "../checkpoint/saver.ts";
import type { ThreadHit } from "../checkpoint/search-index-interface.ts";
import { runNotFound } from "../checkpoint/store-errors.ts";
import { AgentmaticError, invalid } from "../errors.ts";
import { DocumentBackedStore, type ItemAccess } from "../long-term-store/document-backed-store.ts";
import { readModelCall } from "../model-calls/read-model-call.ts";
import type { Ports } from "../ports.ts";
import { replaceDocument } from "../records/declared-documents.ts";
import { deleteThread } from "../records/delete-thread.ts";
import type { ResidencyEnforcer } from "../residency/residency-enforcer.ts";
import { allowsReader, intersectRules } from "../residency/rule.ts";
import type { ChildrenPage, ListChildrenRequest } from "../run/api/child-runs-api.ts";
import type { ModelCall, ModelCallRequest } from "../run/api/model-call.ts";
import type { RunsPage, RunView } from "../run/api/run-response-types.ts";
import type { ThreadListingRequest } from "../run/api/thread-listing.ts";
import {
  type CreateThreadRequest,
  type DataApi,
  type DataRequest,
  type ItemRequest,
  type ListNamespacesRequest,
  type PatchThreadRequest,
  type PutItemRequest,
  type SearchItemsRequest,
  type SearchRunsRequest,
  type StoreItem,
  type ThreadRequest,
  type ThreadStatus,
  type ThreadsPage,
  type ThreadView,
  threadStatuses,
} from "../run/api/thread-search-and-store-api.ts";
import type { GraphDescription, Timeline, TimelineRequest } from "../run/api/timeline-and-graph-api.ts";
import { isRejectedAnswer, wakeRunId } from "../run/chain-links.ts";
import { isChildThread, isFirstChildRun } from "../run/child-ids.ts";
import { checkId, checkZone, zoned, zoneOf } from "../run/ids.ts";
import { isPlaceholderRun } from "../run/lifecycle/claim-only-runs.ts";
import { type Owner, ownerOf } from "../run/owner.ts";
import { checkMetadata, definedEntries } from "../run/request/check-metadata.ts";
import { checkBoolean, checkContext, checkOneOf } from "../run/request/field-validators.ts";
import type { JsonObject } from "../run/request/json-types.ts";
import { metadataTerms } from "../run/request/metadata.ts";
import { type CallerContext, normalizeRunContext } from "../run/request/normalize-run-context.ts";
import type { SignalReceipt, SignalRequest } from "../run/request/signal-request.ts";
import { type ResidencyRule, type RunRecord, type RunStatus, runStatuses } from "../run/run-record.ts";
import { cachedIdentity } from "../run/store/cached-identity.ts";
import { retryOnConflict } from "../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../run/store/document-store-interface.ts";
import { langgraphPrefix, threadOf } from "../run/store/langgraph-thread-ids.ts";
import {
  decodeThreadRecord,
  encodeThreadRecord,
  loadThreadRecord,
  type ThreadRecord,
  threadRecordPrefix,
} from "../run/store/thread-record.ts";
import { executeSearch, indexesListItems, searchIndexOf } from "../search/execute-search.ts";
import { threadStatusAfter } from "../search/scanning-index.ts";
import { readCurrentRun } from "../waits/chain/read-chain.ts";
import { hasMovedStaffRequest } from "../waits/held/moved-staff-requests.ts";
import { wakeInputOf } from "../waits/wake-run-request.ts";
import { InboxFilter } from "./operations/inbox-filter.ts";
import { listChildViews } from "./operations/list-child-views.ts";
import { listGraphs } from "./operations/list-graphs.ts";
import { listThreads } from "./operations/list-threads.ts";
import { readTimeline } from "./operations/read-timeline.ts";
import type { Schedules } from "./schedules.ts";
import type { WaitingRuns } from "./waiting-run-operations.ts";

export interface DataServiceOptions {
  readonly saver: Saver;
  readonly enforcer: ResidencyEnforcer;
  readonly ports: Ports;
  readonly waits: Pick<WaitingRuns, "signal" | "chain">;
  readonly schedules: Pick<Schedules, "repairIndex">;
  readonly viewRun: (record: RunRecord) => Promise<RunView>;
  /** Binds the threads and items that this caller writes. */
  readonly callerRule: ResidencyRule | undefined;
}

const stoppedStatuses: readonly ThreadStatus[] = ["interrupted", "error"];
/** The index goes by a thread's last run, which may be a rejected answer, and cannot tell what a state update did. */
const indexedAs: Readonly<Record<ThreadStatus, readonly ThreadStatus[]>> = {
  idle: ["idle", ...stoppedStatuses],
  interrupted: stoppedStatuses,
  error: ["error"],
  busy: ["busy"],
};

type Writer = Owner & Pick<ItemAccess, "residency">;

/** Searches omit what a residency rule withholds instead of redacting it, because a match would reveal its metadata. */
export class DataService implements DataApi {
  readonly #saver: Saver;
  readonly #enforcer: ResidencyEnforcer;
  readonly #options: DataServiceOptions;

  constructor(options: DataServiceOptions) {
    this.#saver = options.saver;
    this.#enforcer = options.enforcer;
    this.#options = options;
  }

  async searchRuns(request: SearchRunsRequest): Promise<RunsPage> {
    const { excludeChildren = false, user } = request;
    checkContext({ user });
    checkBoolean("excludeChildren", excludeChildren);
    const { views, ...cursor } = await executeSearch(this.#saver, request, {
      statuses: runStatuses,
      find: (index, query) => index.runs(query),
      load: async ({ id }, { statuses }) => {
        // Checking the ID saves reading every record of a large fan-out.
        if (excludeChildren && isFirstChildRun(id)) return undefined;
        const record = await this.#loadRun(id);
        if (excludeChildren && record?.spec.parent) return undefined;
        if (user !== undefined && record?.spec.user !== user) return undefined;
        if (!record || (statuses && !(await this.#hasStatus(record, statuses)))) return undefined;
        return (await this.#mayRead(request, record)) ? await this.#options.viewRun(record) : undefined;
      },
    });
    return { runs: views, ...cursor };
  }

  async searchThreads(request: ThreadListingRequest): Promise<ThreadsPage> {
    if (request.listing) {
      const allows = (rule: ResidencyRule | undefined) => this.#allows(request, rule);
      const viewStopped = (hit: ThreadHit) => this.#viewThread(hit);
      return await listThreads({ ...this.#options, allows, viewStopped }, request.listing, request);
    }
    const { inbox = false, excludeChildren = false } = request;
    checkBoolean("excludeChildren", excludeChildren);
    checkBoolean("inbox", inbox);
    const inboxFilter = inbox && new InboxFilter(this.#saver, (threadId) => this.#isInterrupted(threadId));
    const { views, ...cursor } = await executeSearch(this.#saver, request, {
      statuses: threadStatuses,
      find: async (index, query, store) => {
        const extraTerms = request.terms?.length && (await indexesListItems(store)) ? request.terms : [];
        const statuses = inbox ? indexedAs.interrupted : query.statuses?.flatMap((status) => indexedAs[status]);
        return await index.threads({ ...query, terms: [...new Set([...query.terms, ...extraTerms])], statuses });
      },
      load: async (hit, { terms, statuses = threadStatuses }) => {
        if (excludeChildren && isChildThread(hit.id)) return undefined;
        if (!this.#allows(request, await this.#enforcer.threadRule(hit.id))) return undefined;
        const thread = await this.#viewThread(hit);
        if (!statuses.includes(thread.status)) return undefined;
        if (inboxFilter && !(await inboxFilter.accepts(thread))) return undefined;
        // Applications authorize by metadata, so a thread that changed since the search must not be returned.
        const currentTerms = metadataTerms(thread.metadata);
        return terms.every((term) => currentTerms.includes(term)) ? thread : undefined;
      },
    });
    return { threads: views, ...cursor };
  }

  async createThread(request: CreateThreadRequest): Promise<ThreadView> {
    const { ids, clock } = this.#options.ports;
    const { metadata = {}, ifExists } = request;
    checkMetadata(metadata);
    checkOneOf("ifExists", ifExists, ["reject", "return"]);
    const { residency, ...owner } = this.#resolveWriter(request.context);
    const threadId = request.threadId ?? zoned((await cachedIdentity(this.#saver)).zone, ids.next());
    await this.#checkAccess({ ...request, threadId });
    return await retryOnConflict(async () => {
      const existing = await this.#findThread(threadId);
      if (existing && ifExists === "return") return await this.#viewThread(existing);
      if (existing)
        throw new AgentmaticError(
          "AlreadyExists",
          `Thread ${threadId} already exists. Set ifExists to "return" to reuse it.`,
        );
      // The rule is stored first, so that the metadata never exists without it.
      await this.#enforcer.checkThread(threadId, residency);
      const nowMs = clock.wallMs();
      const fields = { metadata, createdAtMs: nowMs, updatedAtMs: nowMs };
      await this.#putRecord(threadId, { ...fields, ...owner });
      return { threadId, status: "idle", ...fields };
    });
  }

  async getThread(request: ThreadRequest): Promise<ThreadView> {
    await this.#checkAccess(request);
    return await this.#viewThread(await this.#requireThread(request.threadId));
  }

  async patchThread(request: PatchThreadRequest): Promise<ThreadView> {
    const { threadId } = request;
    const { ports, callerRule } = this.#options;
    checkMetadata(request.metadata);
    await this.#checkAccess(request);
    return await retryOnConflict(async () => {
      const document = await this.#saver.getDocument(threadRecordPrefix + threadId);
      const thread = await this.#requireThread(threadId);
      const previous = document ? decodeThreadRecord(document) : { metadata: {}, createdAtMs: thread.createdAtMs };
      const metadata = mergeMetadata(previous.metadata, request.metadata);
      if (callerRule) await this.#enforcer.checkThread(threadId, callerRule);
      await this.#putRecord(threadId, { ...previous, metadata, updatedAtMs: ports.clock.wallMs() }, document);
      // A metadata change postpones the thread's expiry.
      await touchThread(this.#saver, threadId, ports.clock.wallMs());
      return await this.#viewThread(thread);
    });
  }

  async deleteThread(request: ThreadRequest): Promise<void> {
    const { threadId } = request;
    const { schedules, ports } = this.#options;
    await this.#checkAccess(request);
    // An imported LangGraph.js thread has its residency rule on the companion.
    if (!(await this.#saver.head(threadId))) await this.#companionWithState(threadId);
    await schedules.repairIndex(threadId);
    await deleteThread(this.#saver, threadId, { ports });
  }

  async getTimeline(request: TimelineRequest): Promise<Timeline> {
    const { after = 0 } = request;
    if (!Number.isSafeInteger(after) || after < 0)
      throw invalid("after", `must be the cursor from an earlier timeline response, got ${after}`);
    return await readTimeline(this.#saver, await this.#requireReadableRun(request), after);
  }

  async getModelCall(request: ModelCallRequest): Promise<ModelCall> {
    checkId("callId", request.callId);
    return await readModelCall(this.#saver, (await this.#requireReadableRun(request)).spec, request.callId);
  }

  async listChildren(request: ListChildrenRequest): Promise<ChildrenPage> {
    const { spec } = await this.#requireReadableRun(request);
    return await listChildViews({ ...this.#options, mayRead: (child) => this.#mayRead(request, child) }, spec, request);
  }

  async #mayRead(request: DataRequest, { spec }: RunRecord): Promise<boolean> {
    return this.#allows(request, intersectRules(spec.residency, await this.#enforcer.threadRule(spec.threadId)));
  }

  async #requireReadableRun(request: Pick<TimelineRequest, "runId" | "readerRegion">): Promise<RunRecord> {
    const { runId } = request;
    checkId("runId", runId);
    const record = await this.#saver.getRun(runId);
    if (!record) throw runNotFound(runId);
    if (await this.#mayRead(request, record)) return record;
    const text = `The residency rule of run ${runId} excludes the caller's region. Send the request from an allowed region.`;
    throw new AgentmaticError("ResidencyViolation", text);
  }

  listGraphs(): Promise<GraphDescription[]> {
    return listGraphs(this.#saver);
  }

  signal(request: SignalRequest): Promise<SignalReceipt> {
    return this.#options.waits.signal(request, this.#options.callerRule);
  }

  getItem(request: ItemRequest): Promise<StoreItem | null> {
    return this.#items(request).getItem(request);
  }

  async putItem(request: PutItemRequest): Promise<void> {
    await this.#items(request, this.#resolveWriter(request.context)).putItem(request);
  }

  deleteItem(request: ItemRequest): Promise<void> {
    return this.#items(request).deleteItem(request);
  }

  searchItems(request: SearchItemsRequest): Promise<StoreItem[]> {
    return this.#items(request).searchItems(request);
  }

  listNamespaces(request: ListNamespacesRequest): Promise<string[][]> {
    return this.#items(request).listNamespaces(request);
  }

  #items(request: DataRequest, writer: Writer = {}): DocumentBackedStore {
    return new DocumentBackedStore(this.#saver, {
      ...writer,
      ports: this.#options.ports,
      zones: this.#enforcer.zones,
      allows: (rule) => this.#allows(request, rule),
    });
  }

  /** Throws `ResidencyViolation` if the requested rule is wider than the caller's or excludes this process. */
  #resolveWriter(requested: CallerContext = {}): Writer {
    const { callerRule } = this.#options;
    const context = normalizeRunContext(requested);
    checkContext(context);
    const residency = callerRule
      ? this.#enforcer.resolveRule(context.residency, callerRule)
      : this.#enforcer.read(context.residency);
    this.#enforcer.checkReader(residency);
    return { ...ownerOf(context), residency };
  }

  #allows({ readerRegion }: DataRequest, rule: ResidencyRule | undefined): boolean {
    return !rule || (this.#enforcer.isInside(rule) && (readerRegion === undefined || allowsReader(rule, readerRegion)));
  }

  async #checkAccess(request: ThreadRequest): Promise<void> {
    const { threadId } = request;
    checkId("threadId", threadId);
    if (threadOf(threadId) !== undefined)
      throw invalid("threadId", `must not start with the reserved prefix "${langgraphPrefix}"`);
    checkZone((await cachedIdentity(this.#saver, threadId)).zone, "threadId", threadId);
    if (this.#allows(request, await this.#enforcer.checkThread(threadId))) return;
    const text = `The residency rule of thread ${threadId} excludes the caller's region. Send the request from an allowed region.`;
    throw new AgentmaticError("ResidencyViolation", text);
  }

  async #findThread(threadId: string): Promise<ThreadHit | undefined> {
    const saver = this.#saver.zones?.get(zoneOf(threadId)) ?? this.#saver;
    const [hit] = await searchIndexOf(saver).threads({ threadId, terms: [], limit: 1 });
    return hit ?? (await this.#findImportedThread(threadId));
  }

  /** A LangGraph.js thread without runs still has state, which a caller could read by recreating the thread. */
  async #findImportedThread(threadId: string): Promise<ThreadHit | undefined> {
    const companion = await this.#companionWithState(threadId);
    const stored = companion && (await this.#saver.get(companion, ""));
    return stored
      ? { id: threadId, createdAtMs: stored.checkpoint.atMs ?? 0, status: "idle", lastRunId: undefined }
      : undefined;
  }

  async #companionWithState(threadId: string): Promise<string | undefined> {
    const companion = await findCompanionByName(this.#saver, threadId);
    if (!companion?.head.checkpointId) return undefined;
    await this.#enforcer.checkThread(companion.threadId);
    return companion.threadId;
  }

  async #requireThread(threadId: string): Promise<ThreadHit> {
    const thread = await this.#findThread(threadId);
    if (thread) return thread;
    throw new AgentmaticError("NotFound", `Thread ${threadId} was not found. Create it, or submit a run to it.`);
  }

  async #viewThread({ id, status: indexed, createdAtMs, lastRunId }: ThreadHit): Promise<ThreadView> {
    const [record, lastRun] = await Promise.all([
      loadThreadRecord(this.#saver, id),
      lastRunId === undefined ? undefined : this.#loadRun(lastRunId),
    ]);
    const last = lastRun?.spec;
    const mayBeRejected =
      indexed === "error" &&
      lastRun &&
      (last?.kind === "update" || lastRun.state.status === "cancelled" || isRejectedAnswer(lastRun));
    const current = mayBeRejected && (await readCurrentRun(this.#saver, id));
    const status = current ? threadStatusAfter(current.state.status) : indexed;
    const isResolved = last?.kind === "update" && stoppedStatuses.includes(status) && (await this.#isComplete(id));
    return {
      threadId: id,
      status: isResolved ? "idle" : status,
      metadata: record?.metadata ?? {},
      createdAtMs,
      updatedAtMs: Math.max(createdAtMs, record?.updatedAtMs ?? 0, last?.createdAtMs ?? 0),
      ...(last && !isPlaceholderRun(last) ? { graph: last.graph.name, lastRunId: last.runId } : {}),
    };
  }

  async #isInterrupted(threadId: string): Promise<boolean> {
    const hit = await this.#findThread(threadId);
    return hit !== undefined && (await this.#viewThread(hit)).status === "interrupted";
  }

  async #isComplete(threadId: string): Promise<boolean> {
    try {
      const stored = await this.#saver.get(threadId, "");
      if (!stored) return false;
      const { next, sends, deferred = [] } = decodeBody(stored.checkpoint);
      return next.length + sends.length + deferred.length === 0;
    } catch (thrown) {
      // A thread that cannot be decoded or decrypted must not fail a search.
      if (AgentmaticError.is(thrown, "DataLoss", "FailedPrecondition")) return false;
      throw thrown;
    }
  }

  /** A finished record cannot change, so a search by status leaves out a pause that was cancelled or has moved. */
  async #hasStatus(run: RunRecord, statuses: readonly RunStatus[]): Promise<boolean> {
    const { status } = run.state;
    if (status !== "interrupted" || !statuses.includes(status)) return statuses.includes(status);
    const next = await this.#loadRun(wakeRunId(run.spec.runId));
    if (next) return !wakeInputOf(next.spec)?.cancel;
    return !(await hasMovedStaffRequest(this.#saver, run));
  }

  /** One corrupt record must not make the results after it unreachable. */
  async #loadRun(runId: string): Promise<RunRecord | undefined> {
    try {
      return await this.#saver.getRun(runId);
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "DataLoss")) throw thrown;
      this.#options.ports.logger.log("error", "Skipped an unreadable run record in a search", { runId });
      return undefined;
    }
  }

  async #putRecord(threadId: string, record: ThreadRecord, previous?: StoredDocument): Promise<void> {
    const { ids, clock } = this.#options.ports;
    const write = { ...encodeThreadRecord(threadId, record), version: ids.next() };
    await replaceDocument(this.#saver, previous, write, clock.wallMs());
  }
}

function mergeMetadata(current: JsonObject, patch: JsonObject): JsonObject {
  const entries = [...Object.entries(current), ...definedEntries(patch)].filter(([key]) => patch[key] !== null);
  const merged = Object.fromEntries(entries);
  checkMetadata(merged);
  return merged;
}

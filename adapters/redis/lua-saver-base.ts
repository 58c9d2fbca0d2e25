/** The transport-independent base of `RedisSaver` and `UpstashSaver`. Each atomic operation is one Lua script. */

import { type Ports, systemPorts } from "../../src/ports.ts";
import type { RunRecord, RunState } from "../../src/run/run-record.ts";
import {
  type DocumentPut,
  type DocumentsQuery,
  maxDocumentsPerQuery,
  type StoredDocument,
} from "../../src/run/store/document-store-interface.ts";
import type {
  Admission,
  Admitted,
  LiveRunsQuery,
  Member,
  RunAndThreadIds,
  RunQuery,
  RunReadOptions,
} from "../../src/run/store/run-store-interface.ts";
import type { WaitStore } from "../../src/run/store/wait-store-interface.ts";
import type {
  CheckpointQuery,
  Claim,
  ClaimRequest,
  Commit,
  CommitsQuery,
  ExpireRequest,
  NamespaceQuery,
  PruneRequest,
  Releases,
  RenewRequest,
  RenewResult,
  Saver,
  StoredCheckpoint,
  StoredCommit,
  StoreIdentity,
  TaskWritesRequest,
  ThreadHead,
  ThreadsQuery,
  WriteResult,
} from "../../src/storage/checkpoint/saver.ts";
import { checkLimit } from "../../src/storage/checkpoint/store-errors.ts";
import type { FormatAccess } from "../../src/storage/checkpoint/store-format.ts";
import { parseRegion } from "../../src/storage/checkpoint/store-identity-region.ts";
import { ThreadNotifier } from "../../src/storage/checkpoint/thread-notifier.ts";
import { KeyedMutex } from "../../src/util/concurrency/keyed-mutex.ts";
import { ignoreOlderFormatIfKept } from "../host/config/migration-switch.ts";
import { ScriptClient } from "./connection/script-client.ts";
import type { Transport } from "./connection/transport-interface.ts";
import { readClock } from "./lua/store-identity.ts";
import { commits, get, head, list, namespaces, threads } from "./operations/checkpoint-reads.ts";
import { deleteThread, expire, touch } from "./operations/delete-thread.ts";
import { deleteDocument, getDocument, listDocuments, putDocument } from "./operations/documents.ts";
import { toFailedWrite } from "./operations/fast-path-committer.ts";
import { commit, encodeCommit, putWrites } from "./operations/fenced-writes.ts";
import { claim, renew } from "./operations/leases.ts";
import { beat, members, removeMember } from "./operations/member-heartbeats.ts";
import { deleteRecords, deleteRun, prune } from "./operations/prune.ts";
import { admit } from "./operations/run-admission.ts";
import * as runs from "./operations/runs.ts";
import { createWaits } from "./operations/waits.ts";
import { type CommonSaverOptions, checkOptions } from "./options.ts";
import { StoreContext } from "./store-context.ts";

const defaultPrefix = "agentmatic";
const defaultTimeoutMs = 2_000;

export class LuaSaverBase implements Saver {
  readonly kind = "redis";
  readonly shared = true;
  readonly waits: WaitStore;
  readonly #store: StoreContext;
  readonly #notifier: ThreadNotifier | undefined;
  /** Serializes each thread's commits, because each builds on the previous one and may be retried. */
  readonly #commitMutex: KeyedMutex = new KeyedMutex();

  /** @throws `InvalidArgument` if an option is invalid. */
  constructor(options: CommonSaverOptions, open: (options: { timeoutMs: number; ports: Ports }) => Transport) {
    const { prefix = defaultPrefix, zone, durability = "always", timeoutMs = defaultTimeoutMs } = options;
    const region = options.region?.trim();
    checkOptions({ prefix, zone, region, durability, timeoutMs });
    const { ports = systemPorts, unsafeWithoutFence: unfenced = false } = options;
    const client = new ScriptClient(open({ timeoutMs, ports }), ports);
    const channel = client.transport.notificationChannel?.(`${prefix}:threads`);
    this.#notifier = channel && new ThreadNotifier(channel, ports);
    this.#store = new StoreContext({ client, prefix, zone, region, durability, unfenced, ports });
    this.waits = createWaits(this.#store);
  }

  setup(): Promise<void> {
    return this.#store.setup().catch(ignoreOlderFormatIfKept);
  }

  /** @internal */
  get formatAccess(): FormatAccess {
    return { open: () => this.#store.openFormat(), write: (format) => this.#store.writeFormat(format) };
  }

  identity(): Promise<StoreIdentity> {
    return this.#store.identity();
  }

  async readClock(): Promise<number> {
    const [seconds, micros] = (await this.#store.client.run(readClock, this.#store.keys.meta, [])) as readonly string[];
    return Number(seconds) * 1_000 + Math.floor(Number(micros) / 1_000);
  }

  async setRegion(region: string): Promise<void> {
    await this.#store.setRegion(parseRegion(region));
  }

  get releases(): Releases | undefined {
    return this.#notifier;
  }

  close(): Promise<void> {
    this.#notifier?.close();
    return this.#store.client.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  // The run store.

  admit(admission: Admission): Promise<Admitted> {
    return admit(this.#store, admission);
  }

  getRun(runId: string, options?: RunReadOptions): Promise<RunRecord | undefined> {
    return runs.getRun(this.#store, runId, options);
  }

  listRuns(query: RunQuery): Promise<readonly RunRecord[]> {
    return runs.listRuns(this.#store, query);
  }

  listLiveRunIds(query: LiveRunsQuery): Promise<readonly RunAndThreadIds[]> {
    return runs.listLiveRunIds(this.#store, query);
  }

  updateRun(runId: string, next: RunState): Promise<RunRecord> {
    return runs.updateRun(this.#store, runId, next);
  }

  beat(memberId: string): Promise<number> {
    return beat(this.#store, memberId);
  }

  members(): Promise<readonly Member[]> {
    return members(this.#store);
  }

  removeMember(memberId: string): Promise<void> {
    return removeMember(this.#store, memberId);
  }

  // Documents, claims and fenced writes.

  getDocument(key: string): Promise<StoredDocument | undefined> {
    return getDocument(this.#store, key);
  }

  putDocument(put: DocumentPut): Promise<void> {
    return putDocument(this.#store, put);
  }

  deleteDocument(key: string, expected: string): Promise<void> {
    return deleteDocument(this.#store, key, expected);
  }

  async listDocuments(query: DocumentsQuery): Promise<readonly StoredDocument[]> {
    checkLimit(query.limit, maxDocumentsPerQuery);
    return listDocuments(this.#store, query);
  }

  claim(request: ClaimRequest): Promise<Claim> {
    return claim(this.#store, request);
  }

  async renew(batch: readonly RenewRequest[]): Promise<readonly RenewResult[]> {
    await this.#store.ready();
    return Promise.all(batch.map((request) => renew(this.#store, request)));
  }

  async putWrites(batch: readonly TaskWritesRequest[]): Promise<readonly WriteResult[]> {
    await this.#store.ready();
    return Promise.all(batch.map((request) => putWrites(this.#store, request).catch(toFailedWrite)));
  }

  async commit(batch: readonly Commit[]): Promise<readonly WriteResult[]> {
    await this.#store.ready();
    if (batch.length === 1) return [await this.#commit(batch[0]!)];
    const results: Promise<WriteResult>[] = new Array(batch.length);
    const order = batch.map((_, index) => index).sort((a, b) => batch[a]!.seq - batch[b]!.seq);
    for (const index of order) results[index] = this.#commit(batch[index]!);
    return Promise.all(results);
  }

  /** Encodes the commit before queueing it, so later changes to the caller's buffers have no effect. */
  #commit(entry: Commit): Promise<WriteResult> {
    try {
      const encoded = encodeCommit(entry, !this.#store.unfenced);
      return this.#commitMutex.run(entry.fence.threadId, () => commit(this.#store, entry, encoded));
    } catch (thrown) {
      return Promise.resolve(toFailedWrite(thrown));
    }
  }

  // Reads.

  head(threadId: string): Promise<ThreadHead | undefined> {
    return head(this.#store, threadId);
  }

  get(threadId: string, ns: string, checkpointId?: string): Promise<StoredCheckpoint | undefined> {
    return get(this.#store, threadId, ns, checkpointId);
  }

  list(query: CheckpointQuery): Promise<readonly StoredCheckpoint[]> {
    return list(this.#store, query);
  }

  namespaces(query: NamespaceQuery): Promise<readonly string[]> {
    return namespaces(this.#store, query);
  }

  // History.

  deleteThread(threadId: string, withRunId?: string): Promise<void> {
    return deleteThread(this.#store, threadId, withRunId);
  }

  commits(query: CommitsQuery): Promise<readonly StoredCommit[]> {
    return commits(this.#store, query);
  }

  threads(query: ThreadsQuery): Promise<readonly string[]> {
    return threads(this.#store, query);
  }

  prune(request: PruneRequest): Promise<number> {
    return prune(this.#store, request);
  }

  deleteRun(runId: string): Promise<void> {
    return deleteRun(this.#store, runId);
  }

  deleteRecords(threadId: string, runIds: readonly string[]): Promise<void> {
    return deleteRecords(this.#store, threadId, runIds);
  }

  touch(threadId: string, atMs: number): Promise<void> {
    return touch(this.#store, threadId, atMs);
  }

  expire(request: ExpireRequest): Promise<readonly string[]> {
    return expire(this.#store, request);
  }
}

/** The transport-independent base of `RedisSaver` and `UpstashSaver`. Each atomic operation is one Lua script. */

import type {
  CheckpointQuery,
  Claim,
  ClaimRequest,
  Commit,
  CommitsQuery,
  ExpireRequest,
  NamespaceQuery,
  Opener,
  PruneRequest,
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
} from "../../src/checkpoint/saver.ts";
import { checkLimit } from "../../src/checkpoint/store-errors.ts";
import { parseRegion } from "../../src/checkpoint/validate-store-region.ts";
import { invalid, type OptionNames } from "../../src/errors.ts";
import { type Ports, systemPorts } from "../../src/ports.ts";
import type { RunRecord, RunState } from "../../src/run/record.ts";
import {
  type DocumentPut,
  type DocumentsQuery,
  maxDocumentsPerQuery,
  type StoredDocument,
} from "../../src/run/store/document-store-interface.ts";
import type { Admission, Admitted, Member, RunQuery } from "../../src/run/store/run-store-interface.ts";
import { KeyedMutex } from "../../src/util/keyed-mutex.ts";
import { checkPrefix } from "./connection/config.ts";
import { ScriptClient } from "./connection/script-client.ts";
import type { Transport } from "./connection/transport-interface.ts";
import { type Durability, durabilities } from "./durability-check.ts";
import * as checkpoints from "./operations/checkpoints.ts";
import { deleteDocument, getDocument, listDocuments, putDocument } from "./operations/documents.ts";
import { toFailedWrite } from "./operations/fast-path-committer.ts";
import * as history from "./operations/history-maintenance.ts";
import { admit } from "./operations/run-admission.ts";
import * as runs from "./operations/runs-and-members.ts";
import { RedisStore } from "./store-context.ts";

export interface ScriptedSaverOptions {
  /** The prefix of all keys. Stores with different prefixes can share a server. Defaults to `agentmatic`. */
  prefix?: string;
  /** The store's residency zone. `setup()` records it along with `region`, and both are verified at every start. */
  zone?: string;
  region?: string;
  /**
   * The persistence that `setup()` requires of the server. If its machine crashes, `always` (the default) loses no
   * acknowledged write, `everysec` may lose a second or two, and `none` may lose everything.
   */
  durability?: Durability;
  /** How long to wait for a reply before retrying. Defaults to 2,000, which is below the heartbeat timeout. */
  timeoutMs?: number;
  /**
   * For tests only: accepts writes without checking their fence or expected head. Set it on all of a store's writers or
   * on none.
   */
  unsafeWithoutFence?: boolean;
  ports?: Ports;
}

/** The options that all transports accept. */
export const storeOptionNames: OptionNames<ScriptedSaverOptions> = {
  prefix: true,
  zone: true,
  region: true,
  durability: true,
  timeoutMs: true,
  unsafeWithoutFence: true,
  ports: true,
};

const defaultPrefix = "agentmatic";
const defaultTimeoutMs = 2_000;

export class ScriptedSaver implements Saver {
  readonly kind = "redis";
  readonly shared = true;
  readonly #store: RedisStore;
  /** Serializes each thread's commits, because each builds on the previous one and may be retried. */
  readonly #commitMutex: KeyedMutex = new KeyedMutex();

  /** @throws `InvalidArgument` if an option is invalid. */
  constructor(options: ScriptedSaverOptions, open: (options: { timeoutMs: number; ports: Ports }) => Transport) {
    const { prefix = defaultPrefix, zone, durability = "always", timeoutMs = defaultTimeoutMs } = options;
    const region = options.region?.trim();
    checkOptions({ prefix, zone, region, durability, timeoutMs });
    const { ports = systemPorts, unsafeWithoutFence: unfenced = false } = options;
    const client = new ScriptClient(open({ timeoutMs, ports }), ports);
    this.#store = new RedisStore({ client, prefix, zone, region, durability, unfenced, ports });
  }

  setup(): Promise<void> {
    return this.#store.setup();
  }

  identity(): Promise<StoreIdentity> {
    return this.#store.identity();
  }

  async setRegion(region: string): Promise<void> {
    await this.#store.setRegion(parseRegion(region));
  }

  close(): Promise<void> {
    return this.#store.client.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  // The run store.

  /** @deprecated Always undefined: a run is admitted before its first commit. */
  get opener(): Opener | undefined {
    return undefined;
  }

  admit(admission: Admission): Promise<Admitted> {
    return admit(this.#store, admission);
  }

  getRun(runId: string): Promise<RunRecord | undefined> {
    return runs.getRun(this.#store, runId);
  }

  listRuns(query: RunQuery): Promise<readonly RunRecord[]> {
    return runs.listRuns(this.#store, query);
  }

  updateRun(runId: string, next: RunState): Promise<RunRecord> {
    return runs.updateRun(this.#store, runId, next);
  }

  beat(memberId: string): Promise<number> {
    return runs.beat(this.#store, memberId);
  }

  members(): Promise<readonly Member[]> {
    return runs.members(this.#store);
  }

  removeMember(memberId: string): Promise<void> {
    return runs.removeMember(this.#store, memberId);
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
    return checkpoints.claim(this.#store, request);
  }

  async renew(batch: readonly RenewRequest[]): Promise<readonly RenewResult[]> {
    await this.#store.ready();
    return Promise.all(batch.map((request) => checkpoints.renew(this.#store, request)));
  }

  async putWrites(batch: readonly TaskWritesRequest[]): Promise<readonly WriteResult[]> {
    await this.#store.ready();
    return Promise.all(batch.map((request) => checkpoints.putWrites(this.#store, request).catch(toFailedWrite)));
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
      const encoded = checkpoints.encodeCommit(entry, this.#store.usesFastPath);
      return this.#commitMutex.run(entry.fence.threadId, () => checkpoints.commit(this.#store, entry, encoded));
    } catch (thrown) {
      return Promise.resolve(toFailedWrite(thrown));
    }
  }

  // Reads.

  head(threadId: string): Promise<ThreadHead | undefined> {
    return checkpoints.head(this.#store, threadId);
  }

  get(threadId: string, ns: string, checkpointId?: string): Promise<StoredCheckpoint | undefined> {
    return checkpoints.get(this.#store, threadId, ns, checkpointId);
  }

  list(query: CheckpointQuery): Promise<readonly StoredCheckpoint[]> {
    return checkpoints.list(this.#store, query);
  }

  namespaces(query: NamespaceQuery): Promise<readonly string[]> {
    return checkpoints.namespaces(this.#store, query);
  }

  // History.

  deleteThread(threadId: string, withRunId?: string): Promise<void> {
    return history.deleteThread(this.#store, threadId, withRunId);
  }

  commits(query: CommitsQuery): Promise<readonly StoredCommit[]> {
    return history.commits(this.#store, query);
  }

  threads(query: ThreadsQuery): Promise<readonly string[]> {
    return history.threads(this.#store, query);
  }

  prune(request: PruneRequest): Promise<number> {
    return history.prune(this.#store, request);
  }

  deleteRun(runId: string): Promise<void> {
    return history.deleteRun(this.#store, runId);
  }

  touch(threadId: string, atMs: number): Promise<void> {
    return history.touch(this.#store, threadId, atMs);
  }

  expire(request: ExpireRequest): Promise<readonly string[]> {
    return history.expire(this.#store, request);
  }
}

/** The options after applying URL parameters and defaults. */
interface ResolvedOptions {
  readonly prefix: string;
  readonly zone: string | undefined;
  readonly region: string | undefined;
  readonly durability: string;
  readonly timeoutMs: number;
}

function checkOptions({ prefix, zone = "", region = "", durability, timeoutMs }: ResolvedOptions): void {
  checkPrefix(prefix);
  if (zone !== "" && !/^[a-z][a-z0-9-]{0,31}$/.test(zone))
    throw invalid(
      "zone",
      `"${zone}" is not a zone name; use up to 32 lowercase letters, digits and hyphens, starting with a letter`,
    );
  if (!/^[A-Za-z0-9._-]{0,64}$/.test(region))
    throw invalid(
      "region",
      `"${region}" is not a region name; use up to 64 letters, digits, dots, underscores and hyphens`,
    );
  if (!(durabilities as readonly string[]).includes(durability)) {
    throw invalid("durability", `must be one of ${durabilities.join(", ")}`);
  }
  if (!(Number.isFinite(timeoutMs) && timeoutMs > 0))
    throw invalid("timeoutMs", `must be greater than 0, got ${timeoutMs}`);
}

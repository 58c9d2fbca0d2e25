/** Each thread's head object is the source of truth and references the rest of its data (see head/). */

import { AgentmaticError, invalid } from "../../src/errors.ts";
import { systemPorts } from "../../src/ports.ts";
import type { RunRecord, RunState } from "../../src/run/run-record.ts";
import {
  type DocumentPut,
  type DocumentsQuery,
  maxDocumentsPerQuery,
  type StoredDocument,
} from "../../src/run/store/document-store-interface.ts";
import {
  type Admission,
  type Admitted,
  type Member,
  maxRunsPerQuery,
  type RunQuery,
} from "../../src/run/store/run-store-interface.ts";
import type { WaitStore } from "../../src/run/store/wait-store-interface.ts";
import { checkPrune } from "../../src/storage/checkpoint/prune-plan.ts";
import {
  type CheckpointQuery,
  type Claim,
  type ClaimRequest,
  type Commit,
  type CommitsQuery,
  checkpointQueryMax,
  type ExpireRequest,
  type NamespaceQuery,
  type PruneRequest,
  type RenewRequest,
  type RenewResult,
  type Saver,
  type StoredCheckpoint,
  type StoredCommit,
  type StoreIdentity,
  type TaskWritesRequest,
  type ThreadHead,
  type ThreadsQuery,
  threadQueryMax,
  type WriteResult,
} from "../../src/storage/checkpoint/saver.ts";
import { checkLimit } from "../../src/storage/checkpoint/store-errors.ts";
import type { FormatAccess } from "../../src/storage/checkpoint/store-format.ts";
import { parseRegion } from "../../src/storage/checkpoint/store-identity-region.ts";
import { deferErrorDuringBuild } from "../host/config/build-phase.ts";
import { environment } from "../host/config/environment.ts";
import { ignoreOlderFormatIfKept } from "../host/config/migration-switch.ts";
import { storeRegionOption } from "../host/config/store-region.ts";
import { BucketClient } from "./connection/bucket-client.ts";
import { endpointOf, fromEnvironment, parseUrl } from "./connection/config.ts";
import { renewLease, touchThread } from "./head/head-changes.ts";
import { S3Keys } from "./keys.ts";
import { commits, get, list, namespaces } from "./operations/checkpoint-reads.ts";
import { deleteThread, expire } from "./operations/delete-thread.ts";
import { S3Documents } from "./operations/documents.ts";
import { commit, putWrites } from "./operations/fenced-writes.ts";
import { listRuns } from "./operations/list-runs.ts";
import { threads } from "./operations/list-threads.ts";
import { MemberHeartbeats } from "./operations/member-heartbeats.ts";
import { deleteRecords, deleteRun, prune } from "./operations/prune.ts";
import { type Repaired, type RepairRequest, repair } from "./operations/repair-after-crash.ts";
import { admit } from "./operations/run-admission.ts";
import { claim, getRun, updateRun } from "./operations/runs.ts";
import { checkOptions, type S3SaverOptions } from "./options.ts";
import { StoreContext } from "./store-context.ts";
import { S3Waits } from "./waits.ts";

type ExtraOptions = Omit<S3SaverOptions, "bucket" | "prefix" | "endpoint" | "client">;

const defaultConnections = 48;
const defaultTimeoutMs = 5_000;

/**
 * Stores runs and checkpoints in an S3-compatible bucket that supports conditional writes. Requires `@aws-sdk/client-s3`.
 *
 * @example
 * ```ts
 * const store = new S3Saver({ bucket: "agents", prefix: "production" });
 * const app = createApp({ graphs: { invoice }, store });
 * await app.start();
 * ```
 */
export class S3Saver implements Saver {
  readonly kind = "s3";
  readonly shared = true;
  /** Limits the deltas read per channel. Small deltas share an S3 object, but each large one costs a request. */
  readonly piecesPerRead = 512;
  readonly waits: WaitStore;
  readonly #store: StoreContext;
  readonly #members: MemberHeartbeats;
  readonly #documents: S3Documents;

  /**
   * Creates a saver that connects on first use.
   *
   * @throws `InvalidArgument` if an option is invalid.
   */
  constructor(options: S3SaverOptions) {
    const { connections = defaultConnections, timeoutMs = defaultTimeoutMs, ports = systemPorts } = options;
    checkOptions({ ...options, connections, timeoutMs });
    const { bucket, prefix = "", endpoint, forcePathStyle, bucketRegion, client: given, zone, region } = options;
    const folder = prefix === "" || prefix.endsWith("/") ? prefix : `${prefix}/`;
    const network = { endpoint, forcePathStyle, bucketRegion, client: given };
    const client = new BucketClient({ bucket, ...network, connections, timeoutMs, ports });
    const name = `S3 bucket ${bucket}${folder === "" ? "" : `, prefix ${folder}`}`;
    const unfenced = options.unsafeWithoutFence ?? false;
    this.#store = new StoreContext({
      client,
      keys: new S3Keys(folder),
      name,
      zone,
      region: region?.trim(),
      unfenced,
      ports,
    });
    this.#members = new MemberHeartbeats(this.#store);
    this.#documents = new S3Documents(this.#store);
    this.waits = new S3Waits(this.#store);
  }

  /**
   * Creates a saver from
   * `s3://bucket/prefix?endpoint=…&path_style=true&bucket_region=…&agentmatic_region=…&agentmatic_zone=…`. Options
   * override the URL, which overrides `AWS_ENDPOINT_URL` and `AWS_REGION`.
   */
  static fromUrl(url: string, options: ExtraOptions = {}): S3Saver {
    return new S3Saver({ ...endpointOf(environment()), ...parseUrl(url), ...options });
  }

  /**
   * Creates a saver from `AGENTMATIC_S3_BUCKET`, `AGENTMATIC_S3_PREFIX` and the standard AWS variables.
   *
   * @throws `InvalidArgument` if no bucket is set.
   */
  static fromEnv(options: ExtraOptions = {}): S3Saver {
    return deferErrorDuringBuild(
      S3Saver,
      () => new S3Saver({ ...fromEnvironment(environment()), ...options, ...storeRegionOption("", options.region) }),
    );
  }

  /**
   * Tests the endpoint and creates the store if it does not exist.
   *
   * @throws `FailedPrecondition` if the endpoint does not enforce conditional writes, or the stored zone, region or
   * format does not match.
   */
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

  readClock(): Promise<number> {
    return this.#store.client.readClock(this.#store.keys.format);
  }

  async setRegion(region: string): Promise<void> {
    await this.#store.setRegion(parseRegion(region));
  }

  close(): Promise<void> {
    return this.#store.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  admit(admission: Admission): Promise<Admitted> {
    return admit(this.#store, admission);
  }

  getRun(runId: string): Promise<RunRecord | undefined> {
    return getRun(this.#store, runId);
  }

  async listRuns(query: RunQuery): Promise<readonly RunRecord[]> {
    checkLimit(query.limit, maxRunsPerQuery);
    await this.#store.ready();
    return listRuns(this.#store, query);
  }

  updateRun(runId: string, next: RunState): Promise<RunRecord> {
    return updateRun(this.#store, runId, next);
  }

  async beat(memberId: string): Promise<number> {
    await this.#store.ready();
    return this.#members.beat(memberId);
  }

  async members(): Promise<readonly Member[]> {
    await this.#store.ready();
    return this.#members.list();
  }

  async removeMember(memberId: string): Promise<void> {
    await this.#store.ready();
    await this.#members.remove(memberId);
  }

  async getDocument(key: string): Promise<StoredDocument | undefined> {
    await this.#store.ready();
    return this.#documents.get(key);
  }

  async putDocument(put: DocumentPut): Promise<void> {
    await this.#store.ready();
    await this.#documents.put(put);
  }

  async deleteDocument(key: string, expected: string): Promise<void> {
    await this.#store.ready();
    await this.#documents.remove(key, expected);
  }

  async listDocuments(query: DocumentsQuery): Promise<readonly StoredDocument[]> {
    checkLimit(query.limit, maxDocumentsPerQuery);
    await this.#store.ready();
    return this.#documents.list(query);
  }

  async claim(request: ClaimRequest): Promise<Claim> {
    const { threadId, runId, nonce } = request;
    await this.#store.checkIds({ threadId, runId });
    if (nonce === "") throw invalid("nonce", "must not be empty");
    return claim(this.#store, request);
  }

  async renew(batch: readonly RenewRequest[]): Promise<readonly RenewResult[]> {
    await this.#store.ready();
    return Promise.all(
      batch.map(async ({ fence, runId }): Promise<RenewResult> => {
        try {
          const cancelRequested = await this.#store.heads.change(fence.threadId, renewLease(fence, runId));
          return { ok: true, cancelRequested };
        } catch (thrown) {
          return { ok: false, error: AgentmaticError.from(thrown) };
        }
      }),
    );
  }

  putWrites(batch: readonly TaskWritesRequest[]): Promise<readonly WriteResult[]> {
    return putWrites(this.#store, batch);
  }

  commit(batch: readonly Commit[]): Promise<readonly WriteResult[]> {
    return commit(this.#store, batch);
  }

  async head(threadId: string): Promise<ThreadHead | undefined> {
    await this.#store.checkIds({ threadId });
    const thread = await this.#store.heads.read(threadId);
    return thread && thread.head.seq > 0 ? thread.head : undefined;
  }

  async get(threadId: string, ns: string, checkpointId?: string): Promise<StoredCheckpoint | undefined> {
    await this.#store.checkIds({ threadId });
    return get(this.#store, threadId, ns, checkpointId);
  }

  async list(query: CheckpointQuery): Promise<readonly StoredCheckpoint[]> {
    await this.#store.checkIds({ threadId: query.threadId });
    checkLimit(query.limit, checkpointQueryMax);
    return list(this.#store, query);
  }

  async namespaces(query: NamespaceQuery): Promise<readonly string[]> {
    await this.#store.checkIds({ threadId: query.threadId });
    checkLimit(query.limit, checkpointQueryMax);
    return namespaces(this.#store, query);
  }

  async deleteThread(threadId: string, withRunId?: string): Promise<void> {
    await this.#store.checkIds({ threadId });
    await deleteThread(this.#store, threadId, { withRunId });
  }

  async commits(query: CommitsQuery): Promise<readonly StoredCommit[]> {
    await this.#store.checkIds({ threadId: query.threadId });
    checkLimit(query.limit, checkpointQueryMax);
    return commits(this.#store, query);
  }

  async threads(query: ThreadsQuery): Promise<readonly string[]> {
    checkLimit(query.limit, threadQueryMax);
    await this.#store.ready();
    return threads(this.#store, query);
  }

  async prune(request: PruneRequest): Promise<number> {
    await this.#store.checkIds({ threadId: request.threadId });
    checkPrune(request);
    return prune(this.#store, request);
  }

  async deleteRun(runId: string): Promise<void> {
    await this.#store.checkIds({ runId });
    await deleteRun(this.#store, runId);
  }

  deleteRecords(threadId: string, runIds: readonly string[]): Promise<void> {
    return deleteRecords(this.#store, threadId, runIds);
  }

  async touch(threadId: string, atMs: number): Promise<void> {
    await this.#store.checkIds({ threadId });
    await this.#store.heads.change(threadId, touchThread(atMs));
  }

  async expire(request: ExpireRequest): Promise<readonly string[]> {
    checkLimit(request.limit, threadQueryMax);
    await this.#store.ready();
    return expire(this.#store, request);
  }

  /**
   * Restores missing live-run markers and deletes orphaned objects left by crashes. Call it periodically, passing back
   * `after` until none is returned. It is safe while the store is in use.
   */
  async repair(request: RepairRequest): Promise<Repaired> {
    checkLimit(request.limit, threadQueryMax);
    await this.#store.ready();
    return repair(this.#store, request);
  }
}

/** Each thread's head object is the source of truth and references the rest of its data (see head/). */
import type { S3Client } from "@aws-sdk/client-s3";
import { validateDeltas } from "../../src/checkpoint/deltas/channel-commit-references.ts";
import { checkPrune } from "../../src/checkpoint/prune-plan.ts";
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
} from "../../src/checkpoint/saver.ts";
import { checkSizes } from "../../src/checkpoint/size-limits.ts";
import { checkLimit } from "../../src/checkpoint/store-errors.ts";
import { parseRegion } from "../../src/checkpoint/validate-store-region.ts";
import { AgentmaticError, checkNames, invalid, type OptionNames } from "../../src/errors.ts";
import { type Ports, systemPorts } from "../../src/ports.ts";
import type { RunRecord, RunState } from "../../src/run/record.ts";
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
import { environment } from "../host/config/environment.ts";
import { BucketClient } from "./connection/bucket-client.ts";
import { checkBucket, checkEndpoint, checkPrefix, endpointOf, fromEnvironment, parseUrl } from "./connection/config.ts";
import { appendCommit, appendWrites, renewLease, touchThread } from "./head/head-changes.ts";
import { prepareCommit, prepareWrites } from "./history/payloads.ts";
import { S3Keys } from "./keys.ts";
import { commits, get, list, namespaces } from "./operations/checkpoint-reads.ts";
import { S3Documents } from "./operations/documents.ts";
import { listRuns, threads } from "./operations/list-runs-and-threads.ts";
import { Members } from "./operations/member-heartbeats.ts";
import { deleteRun, deleteThread, expire, prune } from "./operations/prune-and-delete.ts";
import { type Repaired, type RepairRequest, repair } from "./operations/repair.ts";
import { admit } from "./operations/run-admission.ts";
import { claim, deleteLiveMarker, getRun, updateRun } from "./operations/runs.ts";
import { S3Store } from "./store-context.ts";

/** Options for `S3Saver`. */
export interface S3SaverOptions {
  bucket: string;
  /** The prefix of all keys. Each store needs its own prefix or bucket. Defaults to none. */
  prefix?: string;
  /** The URL of an S3-compatible service, such as `https://account.r2.cloudflarestorage.com`. Defaults to AWS. */
  endpoint?: string;
  /**
   * Puts the bucket in the URL path instead of the hostname, as MinIO and most other servers require. Defaults to
   * false.
   */
  forcePathStyle?: boolean;
  /**
   * The region used to sign requests. Defaults to `us-east-1` with a custom endpoint, and otherwise to the AWS SDK's
   * configuration.
   */
  bucketRegion?: string;
  /**
   * An existing client to use, which `close()` does not destroy. Configure it with `maxAttempts: 1`, and outside AWS
   * with `requestChecksumCalculation: "WHEN_REQUIRED"`.
   */
  client?: S3Client;
  /** The maximum number of concurrent requests. Defaults to 48. */
  connections?: number;
  /** The timeout per request, extended by one second per MiB. Defaults to 5,000. */
  timeoutMs?: number;
  /** The store's residency zone. `setup()` records it along with `region`, and both are verified at every start. */
  zone?: string;
  region?: string;
  /** For tests only: accepts writes without checking their fence or expected head. */
  unsafeWithoutFence?: boolean;
  ports?: Ports;
}

const optionNames: OptionNames<S3SaverOptions> = {
  bucket: true,
  prefix: true,
  endpoint: true,
  forcePathStyle: true,
  bucketRegion: true,
  client: true,
  connections: true,
  timeoutMs: true,
  zone: true,
  region: true,
  unsafeWithoutFence: true,
  ports: true,
};

type ExtraOptions = Omit<S3SaverOptions, "bucket" | "prefix" | "endpoint" | "client">;

const defaultConnections = 48;
const defaultTimeoutMs = 5_000;

/**
 * Stores runs and checkpoints in an S3-compatible bucket that supports conditional writes. Requires `@aws-sdk/client-s3`.
 *
 * @example
 * ```ts
 * const checkpointer = new S3Saver({ bucket: "agents", prefix: "production" });
 * await checkpointer.setup();
 * const graph = builder.compile({ checkpointer });
 * ```
 */
export class S3Saver implements Saver {
  readonly kind = "s3";
  readonly shared = true;
  /** Limits the deltas read per channel. Small deltas share an S3 object, but each large one costs a request. */
  readonly piecesPerRead = 512;
  readonly #store: S3Store;
  readonly #members: Members;
  readonly #documents: S3Documents;
  readonly #unfenced: boolean;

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
    this.#store = new S3Store({ client, keys: new S3Keys(folder), name, zone, region: region?.trim(), ports });
    this.#members = new Members(this.#store);
    this.#documents = new S3Documents(this.#store);
    this.#unfenced = options.unsafeWithoutFence ?? false;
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
    return new S3Saver({ ...fromEnvironment(environment()), ...options });
  }

  /**
   * Tests the endpoint and creates the store if it does not exist.
   *
   * @throws `FailedPrecondition` if the endpoint does not enforce conditional writes, or the stored zone, region or
   * format does not match.
   */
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
    return this.#members.all();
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

  async putWrites(batch: readonly TaskWritesRequest[]): Promise<readonly WriteResult[]> {
    await this.#store.ready();
    return prepareThenApply(batch, async ({ fence, writes }) => {
      const tooBig = checkSizes({ writes });
      if (tooBig) throw tooBig;
      const prepared = await prepareWrites(this.#store, fence, writes);
      return () => this.#store.heads.change(fence.threadId, appendWrites(fence, prepared, this.#unfenced));
    });
  }

  async commit(batch: readonly Commit[]): Promise<readonly WriteResult[]> {
    await this.#store.ready();
    const order = batch.map((_, index) => index).sort((a, b) => batch[a]!.seq - batch[b]!.seq);
    const answers = await prepareThenApply(
      order.map((index) => batch[index]!),
      async (commit) => {
        const { checkpoint, fence, finish, writes = [] } = commit;
        const error = (checkpoint && validateDeltas(checkpoint, commit.seq)) ?? checkSizes(commit);
        if (error) throw error;
        const entry = await prepareCommit(this.#store, commit);
        const prepared = await prepareWrites(this.#store, fence, writes);
        return async () => {
          const change = appendCommit(commit, entry, prepared, this.#unfenced);
          const ended = await this.#store.heads.change(fence.threadId, change);
          if (finish && ended) deleteLiveMarker(this.#store, finish.runId, ended);
        };
      },
    );
    const results: WriteResult[] = new Array(batch.length);
    order.forEach((index, at) => {
      results[index] = answers[at]!;
    });
    return results;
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

/** Uploads all payloads first, then queues the head changes in order, so that a thread's changes share one PUT. */
async function prepareThenApply<T>(
  batch: readonly T[],
  prepare: (entry: T) => Promise<() => Promise<void>>,
): Promise<WriteResult[]> {
  const prepared = await Promise.allSettled(batch.map(prepare));
  return Promise.all(
    prepared.map(async (result): Promise<WriteResult> => {
      try {
        if (result.status === "rejected") throw result.reason;
        await result.value();
        return { ok: true };
      } catch (thrown) {
        return { ok: false, error: AgentmaticError.from(thrown) };
      }
    }),
  );
}

function checkOptions(options: S3SaverOptions & { readonly connections: number; readonly timeoutMs: number }): void {
  checkNames("", options, optionNames, { Bucket: "bucket" });
  const { bucket, prefix = "", endpoint, client, zone = "", region = "", connections, timeoutMs } = options;
  checkBucket(bucket);
  checkPrefix(prefix);
  if (endpoint !== undefined && client)
    throw invalid("client", "cannot be combined with endpoint; set the endpoint on the client");
  if (endpoint !== undefined) checkEndpoint(endpoint);
  if (!Number.isInteger(connections) || connections < 1)
    throw invalid("connections", `must be a positive integer, got ${connections}`);
  if (!Number.isInteger(timeoutMs) || timeoutMs < 1)
    throw invalid("timeoutMs", `must be a positive integer, got ${timeoutMs}`);
  if (zone !== "" && !/^[a-z][a-z0-9-]{0,31}$/.test(zone))
    throw invalid(
      "zone",
      `"${zone}" is not a zone name; use up to 32 lowercase letters, digits and hyphens, starting with a letter`,
    );
  if (!/^[A-Za-z0-9._-]{0,64}$/.test(region.trim()))
    throw invalid(
      "region",
      `"${region}" is not a region name; use up to 64 letters, digits, dots, underscores and hyphens`,
    );
}

/** Wraps the S3 requests that the saver uses with timeouts, retries and a concurrency limit. */

import type { ListObjectsV2CommandInput, ListObjectsV2CommandOutput, S3Client } from "@aws-sdk/client-s3";
import { AgentmaticError } from "../../../src/errors.ts";
import { type Ports, sleep } from "../../../src/ports.ts";
import { closedStoreError } from "../../../src/run/errors/closed-store-error.ts";
import { withoutAmbientRun } from "../../../src/run/residency/ambient-run.ts";
import { allowOwnHost } from "../../../src/run/residency/outbound/own-hosts.ts";
import { socketUrl } from "../../../src/run/residency/outbound/socket-url.ts";
import { defaultMaxCommitBytes } from "../../../src/storage/checkpoint/size-limits.ts";
import { type BackoffPolicy, backoffDelayMs, withJitter } from "../../../src/util/backoff.ts";
import { Semaphore } from "../../../src/util/concurrency/semaphore.ts";
import {
  isMissing,
  isPreconditionFailed,
  isReset,
  isThrottled,
  isTransient,
  isUnchanged,
  notS3ResponseError,
  toSaverError,
} from "./errors.ts";

type Sdk = typeof import("@aws-sdk/client-s3");
/** A request calls `extendTimeout` with the response size to get more time for a large download. */
type Request<T> = (
  client: S3Client,
  sdk: Sdk,
  abortSignal: AbortSignal,
  extendTimeout: (bytes: number) => void,
) => Promise<T>;

export interface BucketClientOptions {
  readonly bucket: string;
  readonly endpoint?: string | undefined;
  readonly bucketRegion?: string | undefined;
  readonly forcePathStyle?: boolean | undefined;
  /** An existing SDK client, which `close()` does not destroy. */
  readonly client?: S3Client | undefined;
  readonly connections: number;
  readonly timeoutMs: number;
  readonly ports: Ports;
}

/** A write precondition: the object must have this ETag, or must not exist. */
export type Condition = { readonly match: string } | "absent";

export interface FetchedObject {
  readonly body: Uint8Array;
  readonly etag: string;
}

/** The result of a conditional write. `unknown` means that it may or may not have been applied. */
export type PutResult =
  | { readonly kind: "written"; readonly etag: string }
  | { readonly kind: "refused" }
  | { readonly kind: "unknown"; readonly error: AgentmaticError };

export interface ListedObject {
  readonly key: string;
  /** The modification time according to the server's clock. */
  readonly modifiedMs: number;
  readonly etag?: string | undefined;
}

export const maxListKeys = 1000;
/** Limits the requests per listing. After many deletions, S3 may return short or even empty pages. */
const maxListPages = 1000;
const maxDeleteKeys = 1000;
const maxWaiting = 10_000;
const maxAttempts = 4;
const retryBackoff: BackoffPolicy = { initialMs: 100, maxMs: 400 };
/**
 * R2 allows one write per second to a key (https://developers.cloudflare.com/r2/platform/limits/), so shorter delays
 * only waste attempts.
 */
const throttledMs = 1_000;
/** The assumed minimum throughput, used to extend the timeout for large objects. */
const bytesPerMs = 1024;

export class BucketClient {
  readonly #options: BucketClientOptions;
  readonly #semaphore: Semaphore;
  #connecting: Promise<{ readonly client: S3Client; readonly sdk: Sdk }> | undefined;
  #closed = false;
  /** Callbacks that abort the in-flight requests. */
  readonly #aborts: Set<(reason: AgentmaticError) => void> = new Set();
  /** The monotonic times of the last response and the last timeout. */
  #lastResponseMs = Number.NEGATIVE_INFINITY;
  #lastTimeoutMs = Number.NEGATIVE_INFINITY;
  /** Whether the endpoint expects ETags without quotes, as detected by `setup()`. */
  bareEtags = false;

  constructor(options: BucketClientOptions) {
    this.#options = options;
    this.#semaphore = new Semaphore({ permits: options.connections, maxWaiting, resource: "an S3 connection" });
  }

  /** Returns undefined if the object does not exist, and "same" if it still has `knownEtag`. */
  get(key: string, knownEtag?: string): Promise<FetchedObject | "same" | undefined> {
    return this.#get(key, knownEtag === undefined ? {} : { IfNoneMatch: etagOf(knownEtag, this.bareEtags) });
  }

  /** Reads the first bytes of a non-empty object. */
  async getStart(key: string, bytes: number): Promise<FetchedObject | undefined> {
    const fetched = await this.#get(key, { Range: `bytes=0-${bytes - 1}` });
    return fetched === "same" ? undefined : fetched;
  }

  /** Returns the endpoint's time to within half a second, from the `Date` header of a read. The object need not exist. */
  async readClock(key: string): Promise<number> {
    let dateMs = Number.NaN;
    try {
      await this.#withRetries("GET", 0, async (client, sdk, abortSignal) => {
        const command = new sdk.GetObjectCommand({ Bucket: this.#options.bucket, Key: key });
        command.middlewareStack.add(
          (next) => async (call) => {
            const result = await next(call);
            dateMs = Date.parse((result.response as { headers: Record<string, string> }).headers.date ?? "");
            return result;
          },
          // This is the innermost position, which sees a response before the SDK turns it into an error.
          { step: "deserialize", priority: "low" },
        );
        await (await client.send(command, { abortSignal })).Body?.transformToByteArray();
      });
    } catch (thrown) {
      if (!isMissing(thrown)) throw toSaverError(thrown, "GET");
    }
    if (Number.isNaN(dateMs)) throw new AgentmaticError("Unsupported", "The S3 endpoint sends no Date header.");
    return dateMs + 500;
  }

  async #get(
    key: string,
    headers: { IfNoneMatch?: string; Range?: string },
  ): Promise<FetchedObject | "same" | undefined> {
    try {
      return await this.#withRetries("GET", 0, async (client, sdk, abortSignal, extendTimeout) => {
        const command = new sdk.GetObjectCommand({ Bucket: this.#options.bucket, Key: key, ...headers });
        const { Body, ETag, ContentLength = 0 } = await client.send(command, { abortSignal });
        extendTimeout(ContentLength);
        const body = (await Body?.transformToByteArray()) ?? new Uint8Array(0);
        if (!ETag) throw notS3ResponseError("GET");
        return { body, etag: ETag };
      });
    } catch (thrown) {
      if (isUnchanged(thrown)) return "same";
      if (isMissing(thrown)) return undefined;
      throw toSaverError(thrown, "GET");
    }
  }

  /** Writes unconditionally, with retries. Use it only for keys that have a single writer. */
  async put(key: string, body: Uint8Array): Promise<string> {
    try {
      return await this.#withRetries("PUT", body.length, (client, sdk, signal) =>
        this.#put(client, sdk, signal, key, body),
      );
    } catch (thrown) {
      throw toSaverError(thrown, "PUT");
    }
  }

  /** Makes one conditional write attempt. If the response is lost, the caller must read to learn the outcome (P7). */
  async putIf(
    key: string,
    body: Uint8Array,
    condition: Condition,
    bareEtags: boolean = this.bareEtags,
  ): Promise<PutResult> {
    try {
      const etag = await this.#attempt("PUT", body.length, (client, sdk, signal) =>
        this.#put(client, sdk, signal, key, body, conditionOf(condition, bareEtags)),
      );
      return { kind: "written", etag };
    } catch (thrown) {
      if (isPreconditionFailed(thrown)) return { kind: "refused" };
      if (isThrottled(thrown)) await this.#waitAfterThrottle();
      if (isTransient(thrown)) return { kind: "unknown", error: toSaverError(thrown, "PUT") };
      throw toSaverError(thrown, "PUT");
    }
  }

  /**
   * Writes conditionally, with retries, and returns the ETag. Returns undefined if the precondition failed; an earlier
   * attempt may have caused that, so the caller must read to find out.
   */
  async putIfWithRetries(
    key: string,
    body: Uint8Array,
    condition: Condition,
    bareEtags: boolean = this.bareEtags,
  ): Promise<string | undefined> {
    try {
      return await this.#withRetries("PUT", body.length, (client, sdk, signal) =>
        this.#put(client, sdk, signal, key, body, conditionOf(condition, bareEtags)),
      );
    } catch (thrown) {
      if (isPreconditionFailed(thrown)) return undefined;
      throw toSaverError(thrown, "PUT");
    }
  }

  /**
   * Lists `limit` keys (1 to 1,000) in byte order, starting after `after`. A shorter result means that there are no
   * more.
   */
  async list(prefix: string, limit: number, after?: string): Promise<readonly ListedObject[]> {
    const listed: ListedObject[] = [];
    let from: { StartAfter?: string; ContinuationToken?: string } = after === undefined ? {} : { StartAfter: after };
    for (let page = 0; page < maxListPages; page++) {
      const input = { Bucket: this.#options.bucket, Prefix: prefix, MaxKeys: limit - listed.length, ...from };
      const { Contents = [], IsTruncated, NextContinuationToken } = await this.#page(input);
      for (const { Key = "", LastModified, ETag } of Contents)
        listed.push({ key: Key, modifiedMs: LastModified?.getTime() ?? 0, etag: ETag });
      if (!IsTruncated || listed.length >= limit) return listed;
      if (NextContinuationToken) from = { ContinuationToken: NextContinuationToken };
      else if (listed.length > 0) from = { StartAfter: listed.at(-1)!.key };
    }
    throw new AgentmaticError("Unavailable", `S3: a LIST did not finish within ${maxListPages} pages. Retry later.`);
  }

  async #page(input: ListObjectsV2CommandInput): Promise<ListObjectsV2CommandOutput> {
    try {
      return await this.#withRetries("LIST", 0, async (client, sdk, abortSignal) => {
        const page = await client.send(new sdk.ListObjectsV2Command(input), { abortSignal });
        if (page.IsTruncated === undefined) throw notS3ResponseError("LIST");
        return page;
      });
    } catch (thrown) {
      throw toSaverError(thrown, "LIST");
    }
  }

  /** Deletes objects, ignoring those that do not exist. */
  async delete(keys: readonly string[]): Promise<void> {
    try {
      for (let from = 0; from < keys.length; from += maxDeleteKeys)
        await this.#delete(keys.slice(from, from + maxDeleteKeys));
    } catch (thrown) {
      throw toSaverError(thrown, "DELETE");
    }
  }

  async close(): Promise<void> {
    this.#closed = true;
    for (const abort of this.#aborts) abort(closedStoreError("S3"));
    if (this.#options.client) return;
    (await this.#connecting?.catch(() => undefined))?.client.destroy();
  }

  async #put(
    client: S3Client,
    sdk: Sdk,
    abortSignal: AbortSignal,
    key: string,
    body: Uint8Array,
    condition: { readonly IfMatch?: string; readonly IfNoneMatch?: string } = {},
  ): Promise<string> {
    const ContentType = "application/octet-stream";
    const command = new sdk.PutObjectCommand({
      Bucket: this.#options.bucket,
      Key: key,
      Body: body,
      ContentType,
      ...condition,
    });
    const { ETag } = await client.send(command, { abortSignal });
    if (!ETag) throw notS3ResponseError("PUT");
    return ETag;
  }

  async #delete(keys: readonly string[]): Promise<void> {
    const { bucket } = this.#options;
    if (keys.length === 1) {
      await this.#withRetries("DELETE", 0, async (client, sdk, abortSignal) => {
        const { $metadata } = await client.send(new sdk.DeleteObjectCommand({ Bucket: bucket, Key: keys[0]! }), {
          abortSignal,
        });
        if ($metadata.httpStatusCode !== 204) throw notS3ResponseError("DELETE");
      });
      return;
    }
    await this.#withRetries("DELETE", 0, async (client, sdk, abortSignal) => {
      const Delete = { Objects: keys.map((Key) => ({ Key })) };
      const command = new sdk.DeleteObjectsCommand({ Bucket: bucket, Delete });
      const { Deleted = [], Errors = [] } = await client.send(command, { abortSignal });
      if (Deleted.length + Errors.length === 0) throw notS3ResponseError("DELETE");
      const [first] = Errors.filter(({ Code }) => Code !== "NoSuchKey");
      if (!first) return;
      const code = first.Code === "AccessDenied" ? "PermissionDenied" : "Unavailable";
      throw new AgentmaticError(code, `S3: an object could not be deleted (${first.Code})`);
    });
  }

  async #withRetries<T>(operation: string, bytes: number, request: Request<T>): Promise<T> {
    const { timers, random } = this.#options.ports;
    for (let tries = 1; ; tries++) {
      try {
        return await this.#attempt(operation, bytes, request);
      } catch (thrown) {
        if (tries === maxAttempts || !isTransient(thrown)) throw thrown;
        if (isThrottled(thrown)) await this.#waitAfterThrottle();
        else if (tries > 1 || !isReset(thrown)) await sleep(timers, backoffDelayMs(retryBackoff, tries - 1, random));
      }
    }
  }

  #waitAfterThrottle(): Promise<void> {
    const { timers, random } = this.#options.ports;
    return sleep(timers, withJitter(throttledMs, random, [1, 1.25]));
  }

  async #attempt<T>(operation: string, bytes: number, request: Request<T>): Promise<T> {
    if (this.#closed) throw closedStoreError("S3");
    const { timeoutMs, ports } = this.#options;
    const { client, sdk } = await this.#connect();
    const sinceMs = ports.clock.monotonicMs();
    return this.#semaphore.run(() => {
      if (this.#closed) throw closedStoreError("S3");
      // Fail early if nothing was answered while this request was queued. Otherwise each queued request would wait out
      // its own timeout in turn.
      if (this.#lastTimeoutMs - Math.max(sinceMs, this.#lastResponseMs) >= timeoutMs)
        throw timeoutError(operation, timeoutMs);
      return this.#withTimeout(operation, bytes, (signal, extendTimeout) =>
        withoutAmbientRun(() => request(client, sdk, signal, extendTimeout)),
      );
    });
  }

  /** Enforces the timeout even if the SDK ignores the abort signal, as it does while fetching credentials. */
  #withTimeout<T>(
    operation: string,
    bytes: number,
    request: (signal: AbortSignal, extendTimeout: (bytes: number) => void) => Promise<T>,
  ): Promise<T> {
    const { timeoutMs, ports } = this.#options;
    const controller = new AbortController();
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    const abort = (reason: AgentmaticError) => {
      reject(reason);
      controller.abort(reason);
    };
    let cancel = () => {};
    const extendTimeout = (count: number) => {
      if (controller.signal.aborted) return;
      const limitMs = timeoutMs + count / bytesPerMs;
      cancel();
      cancel = ports.timers.after(limitMs, () => {
        this.#lastTimeoutMs = ports.clock.monotonicMs();
        abort(timeoutError(operation, limitMs));
      });
    };
    extendTimeout(bytes);
    this.#aborts.add(abort);
    request(controller.signal, extendTimeout).then(resolve, reject);
    return promise.finally(() => {
      if (!controller.signal.aborted) this.#lastResponseMs = ports.clock.monotonicMs();
      cancel();
      this.#aborts.delete(abort);
    });
  }

  #connect(): Promise<{ readonly client: S3Client; readonly sdk: Sdk }> {
    this.#connecting ??= this.#load();
    return this.#connecting;
  }

  async #load(): Promise<{ readonly client: S3Client; readonly sdk: Sdk }> {
    const sdk = await loadSdk();
    const { client, bucket, endpoint, bucketRegion, forcePathStyle, connections, timeoutMs } = this.#options;
    if (client) return { client: allowEndpoints(client, bucket), sdk };
    // S3-compatible endpoints expect us-east-1. For AWS, the SDK's provider chain resolves the region.
    const region = bucketRegion ?? (endpoint === undefined ? undefined : "us-east-1");
    const settings = {
      ...(region === undefined ? {} : { region }),
      ...(endpoint === undefined ? {} : { endpoint }),
      ...(forcePathStyle === undefined ? {} : { forcePathStyle }),
      // An SDK retry of a successful conditional write would be reported as a failed precondition.
      maxAttempts: 1,
      requestChecksumCalculation: "WHEN_REQUIRED",
      responseChecksumValidation: "WHEN_REQUIRED",
      requestHandler: {
        httpAgent: { maxSockets: connections },
        httpsAgent: { maxSockets: connections },
        // Limits the SDK's credential requests, since one that hangs would block everything. It also applies to our
        // requests, so it must exceed the timeout of the largest.
        socketTimeout: Math.ceil(2 * timeoutMs + defaultMaxCommitBytes / bytesPerMs),
      },
    } as const;
    return { client: allowEndpoints(new sdk.S3Client(settings), bucket), sdk };
  }
}

/** Registers the bucket's host with the outbound guard. Only the SDK can resolve that host. */
function allowEndpoints(client: S3Client, bucket: string): S3Client {
  client.middlewareStack?.add(
    (next) => (call) => {
      const { hostname, port, protocol } = call.request as { hostname: string; port?: number; protocol: string };
      // The application may use its own client for other buckets too.
      if ("Bucket" in call.input && call.input.Bucket === bucket)
        allowOwnHost(socketUrl(hostname, port ?? (protocol === "http:" ? 80 : 443)));
      return next(call);
    },
    { step: "finalizeRequest", name: `agentmaticOwnHost:${bucket}`, override: true },
  );
  return client;
}

function conditionOf(condition: Condition, bare: boolean): { IfMatch: string } | { IfNoneMatch: string } {
  return condition === "absent" ? { IfNoneMatch: "*" } : { IfMatch: etagOf(condition.match, bare) };
}

function etagOf(etag: string, bare: boolean): string {
  return bare ? etag.replaceAll('"', "") : etag;
}

function timeoutError(operation: string, limitMs: number): AgentmaticError {
  return new AgentmaticError(
    "Unavailable",
    `S3: a ${operation} request timed out after ${Math.round(limitMs)} ms. Check the endpoint or raise timeoutMs.`,
  );
}

async function loadSdk(): Promise<Sdk> {
  try {
    return await import("@aws-sdk/client-s3");
  } catch (cause) {
    const text = "the S3 saver needs the package @aws-sdk/client-s3: npm install @aws-sdk/client-s3";
    throw new AgentmaticError("FailedPrecondition", text, { cause });
  }
}

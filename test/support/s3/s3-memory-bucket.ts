// An in-memory bucket for tests that explore thousands of request interleavings. Each request is atomic, which the
// conformance suite verifies for real servers.
import { createHash } from "node:crypto";
import {
  DeleteObjectCommand,
  DeleteObjectsCommand,
  GetObjectCommand,
  ListObjectsV2Command,
  PutObjectCommand,
  type S3Client,
} from "@aws-sdk/client-s3";
import type { Clock } from "../../../src/ports.ts";

interface Stored {
  readonly body: Uint8Array;
  readonly etag: string;
  readonly modified: Date;
}

export class MemoryBucket {
  readonly #objects: Map<string, Stored> = new Map();
  /** The maximum LIST page size. Servers may return fewer keys than requested. */
  maxPageSize = 1_000;
  /** If set, a second write to a key within one second on this clock gets a 429, as it may on R2. */
  throttledBy: Pick<Clock, "monotonicMs"> | undefined;
  readonly #writtenMs: Map<string, number> = new Map();

  /** The contents of all objects, as text. */
  get bodies(): string[] {
    return [...this.#objects.values()].map(({ body }) => new TextDecoder().decode(body));
  }

  /** Returns a client that awaits `before` ahead of each request. */
  client(before: () => Promise<void> = async () => {}): S3Client {
    const send = async (command: unknown): Promise<unknown> => {
      await before();
      return this.#execute(command);
    };
    return { send } as unknown as S3Client;
  }

  #execute(command: unknown): unknown {
    if (command instanceof GetObjectCommand) return this.#get(command.input);
    if (command instanceof PutObjectCommand) return this.#put(command.input);
    if (command instanceof ListObjectsV2Command) return this.#list(command.input);
    if (command instanceof DeleteObjectCommand) return this.#delete([command.input]);
    if (command instanceof DeleteObjectsCommand) return this.#delete(command.input.Delete?.Objects ?? []);
    throw new Error("MemoryBucket does not support this command.");
  }

  #get({ Key = "", IfNoneMatch }: GetObjectCommand["input"]): unknown {
    const existing = this.#objects.get(Key);
    if (!existing) throw s3Error(404, "NoSuchKey");
    if (existing.etag === IfNoneMatch) throw s3Error(304, "NotModified");
    return { Body: { transformToByteArray: async () => existing.body.slice() }, ETag: existing.etag };
  }

  #put({ Key = "", Body, IfMatch, IfNoneMatch }: PutObjectCommand["input"]): unknown {
    this.#throttle(Key);
    const existing = this.#objects.get(Key);
    if (IfMatch !== undefined && !existing) throw s3Error(404, "NoSuchKey");
    if ((IfNoneMatch !== undefined && existing) || (IfMatch !== undefined && IfMatch !== existing?.etag)) {
      throw s3Error(412, "PreconditionFailed");
    }
    const body = Uint8Array.from(Body as Uint8Array);
    const etag = `"${createHash("md5").update(body).digest("hex")}"`;
    this.#objects.set(Key, { body, etag, modified: new Date() });
    return { ETag: etag };
  }

  #throttle(key: string): void {
    if (!this.throttledBy) return;
    const nowMs = this.throttledBy.monotonicMs();
    if (nowMs - (this.#writtenMs.get(key) ?? Number.NEGATIVE_INFINITY) < 1_000) throw s3Error(429, "TooManyRequests");
    this.#writtenMs.set(key, nowMs);
  }

  /** Keys are ASCII, which sorts as UTF-8 does. */
  #list({
    Prefix = "",
    StartAfter = "",
    ContinuationToken = StartAfter,
    MaxKeys = 1_000,
  }: ListObjectsV2Command["input"]): unknown {
    const keys = [...this.#objects.keys()].filter((key) => key.startsWith(Prefix) && key > ContinuationToken).sort();
    const page = keys.slice(0, Math.min(MaxKeys, this.maxPageSize));
    return {
      Contents: page.map((Key) => ({ Key, LastModified: this.#objects.get(Key)!.modified })),
      IsTruncated: keys.length > page.length,
      NextContinuationToken: page.at(-1),
    };
  }

  #delete(objects: readonly { readonly Key?: string | undefined }[]): unknown {
    for (const { Key = "" } of objects) this.#objects.delete(Key);
    return { Deleted: objects, $metadata: { httpStatusCode: 204 } };
  }
}

function s3Error(httpStatusCode: number, name: string): Error {
  return Object.assign(new Error(name), { name, $metadata: { httpStatusCode } });
}

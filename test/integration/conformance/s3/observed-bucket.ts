/** An in-memory store whose requests a test can record, delay or fail. */
import { ListObjectsV2Command, type S3Client } from "@aws-sdk/client-s3";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import { MemoryBucket } from "../../../support/s3/s3-memory-bucket.ts";

export interface BucketRequest {
  /** Such as `PutObject`. */
  readonly name: string;
  /** "" for a listing or a deletion of several objects. */
  readonly key: string;
  readonly bytes: number;
}

/** Calls `send` to let the bucket execute the request. */
export type Interceptor = (request: BucketRequest, send: () => Promise<unknown>) => Promise<unknown>;

export class ObservedBucket {
  readonly objects: MemoryBucket = new MemoryBucket();

  static async create(): Promise<ObservedBucket> {
    const bucket = new ObservedBucket();
    await bucket.open().setup();
    return bucket;
  }

  /** Opens a saver with empty caches. */
  open(intercept: Interceptor = (_, send) => send()): S3Saver {
    const client = this.objects.client();
    const send = (command: ListObjectsV2Command) => {
      const { Key: key = "", Body } = command.input as { Key?: string; Body?: Uint8Array };
      const name = command.constructor.name.replace(/Command$/, "");
      return intercept({ name, key, bytes: Body?.length ?? 0 }, () => client.send(command));
    };
    return new S3Saver({ bucket: "waits", client: { send } as unknown as S3Client });
  }

  async keys(prefix: string): Promise<string[]> {
    const command = new ListObjectsV2Command({ Bucket: "waits", Prefix: prefix });
    const { Contents = [] } = await this.objects.client().send(command);
    return Contents.map(({ Key }) => Key!);
  }

  contains(text: string): boolean {
    return this.objects.bodies.some((body) => body.includes(text));
  }
}

/** The saver retries after a 500, but not after a 403. */
export function httpError(httpStatusCode: 403 | 500): Error {
  const name = httpStatusCode === 403 ? "AccessDenied" : "InternalError";
  return Object.assign(new Error(name), { name, $metadata: { httpStatusCode } });
}

/** Options of `S3Saver` and their validation. */
import type { S3Client } from "@aws-sdk/client-s3";
import { checkNames, invalid, type OptionNames } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";
import { checkZoneName } from "../../src/run/ids.ts";
import { parseRegion } from "../../src/storage/checkpoint/store-identity-region.ts";
import { checkBucket, checkEndpoint, checkPrefix } from "./connection/config.ts";

/** Options for `S3Saver`. */
export interface S3SaverOptions {
  /** The bucket's name. */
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
  /** The store's region, such as `eu-west-1`, for residency rules. */
  region?: string;
  /** For tests only: accepts writes without checking their fence or expected head. */
  unsafeWithoutFence?: boolean;
  /** Replaces runtime services such as the clock, mainly in tests. */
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

export function checkOptions(
  options: S3SaverOptions & { readonly connections: number; readonly timeoutMs: number },
): void {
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
  if (zone !== "") checkZoneName("zone", zone);
  if (region.trim() !== "") parseRegion(region);
}

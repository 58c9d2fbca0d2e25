/** Reads S3 connection settings from a URL or from environment variables. */
import { invalid } from "../../../src/errors.ts";
import { unquote } from "../../host/config/unquote-setting.ts";

export interface S3Config {
  readonly bucket: string;
  readonly prefix?: string;
  readonly endpoint?: string;
  readonly forcePathStyle?: boolean;
  readonly bucketRegion?: string;
  readonly zone?: string;
  readonly region?: string;
}

const expectedFormat =
  'must look like "s3://bucket/prefix?endpoint=https://host&path_style=true&agentmatic_region=eu-west-1"';
const knownParameters = "endpoint, path_style, bucket_region, agentmatic_zone, agentmatic_region";

/** Parses an `s3://` URL. Throws `InvalidArgument` if it is malformed. */
export function parseUrl(url: string): S3Config {
  const match = /^s3:\/\/([^/?#@:]+)(?:\/([^?#]*))?(?:\?([^#]*))?$/i.exec(unquote(url));
  if (!match) throw invalid("url", expectedFormat);
  const [, bucket = "", prefix = "", query = ""] = match;
  const location: { -readonly [Name in keyof S3Config]: S3Config[Name] } = { bucket };
  if (prefix !== "") location.prefix = decode(prefix);
  for (const [name, value] of new URLSearchParams(query)) {
    if (name === "endpoint") location.endpoint = value;
    else if (name === "path_style") location.forcePathStyle = parseBoolean(value);
    else if (name === "bucket_region") location.bucketRegion = value;
    else if (name === "agentmatic_zone") location.zone = value;
    else if (name === "agentmatic_region") location.region = value;
    else throw invalid("url", `has unknown parameter "${name}"; expected one of ${knownParameters}`);
  }
  return location;
}

/** Reads the `AGENTMATIC_S3_*` variables and the AWS endpoint and region variables. */
export function fromEnvironment(env: Readonly<Record<string, string | undefined>>): S3Config {
  const bucket = unquote(env.AGENTMATIC_S3_BUCKET || "");
  if (!bucket) throw invalid("AGENTMATIC_S3_BUCKET", "is not set");
  const prefix = unquote(env.AGENTMATIC_S3_PREFIX || "");
  const style = unquote(env.AGENTMATIC_S3_PATH_STYLE || "");
  return {
    bucket,
    ...(prefix ? { prefix } : {}),
    ...(style ? { forcePathStyle: parseBoolean(style, "AGENTMATIC_S3_PATH_STYLE") } : {}),
    ...endpointOf(env),
  };
}

/** Reads the endpoint and signing region from the standard AWS variables. */
export function endpointOf(
  env: Readonly<Record<string, string | undefined>>,
): Pick<S3Config, "endpoint" | "bucketRegion"> {
  const endpoint = unquote(env.AWS_ENDPOINT_URL_S3 || env.AWS_ENDPOINT_URL || "");
  const bucketRegion = unquote(env.AWS_REGION || env.AWS_DEFAULT_REGION || "");
  return { ...(endpoint ? { endpoint } : {}), ...(bucketRegion ? { bucketRegion } : {}) };
}

/**
 * Throws `InvalidArgument` unless the prefix has at most 128 letters, digits and `-_./`, with no empty path segment.
 */
export function checkPrefix(prefix: string): void {
  if (prefix === "") return;
  if (!/^[A-Za-z0-9_-][A-Za-z0-9._-]*(\/[A-Za-z0-9_-][A-Za-z0-9._-]*)*\/?$/.test(prefix) || prefix.length > 128) {
    throw invalid(
      "prefix",
      "must be up to 128 letters, digits and -_./, and no path segment may be empty or start with a dot",
    );
  }
}

/**
 * Accepts current and legacy bucket names
 * (https://docs.aws.amazon.com/AmazonS3/latest/userguide/bucketnamingrules.html).
 */
export function checkBucket(bucket: string): void {
  if (typeof bucket !== "string") throw invalid("bucket", `must be the name of a bucket, got ${String(bucket)}`);
  if (!/^[A-Za-z0-9][A-Za-z0-9._-]{1,254}$/.test(bucket))
    throw invalid("bucket", `"${bucket}" is not a valid bucket name`);
  // Directory buckets would pass the probe in `setup()`, so reject them by name:
  // https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectsV2.html
  if (bucket.endsWith("--x-s3")) {
    throw invalid("bucket", `"${bucket}" is a directory bucket (S3 Express), which does not list its keys in order`);
  }
}

/** Throws `InvalidArgument` without quoting the URL, which may contain a password. */
export function checkEndpoint(endpoint: string): void {
  const url = URL.parse(endpoint);
  if (!url || !/^https?:$/.test(url.protocol)) throw invalid("endpoint", "must be an http:// or https:// URL");
  if (url.username !== "" || url.password !== "")
    throw invalid("endpoint", "must not contain credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY instead");
}

function parseBoolean(value: string, field = "url"): boolean {
  if (value !== "true" && value !== "false") throw invalid(field, `path_style must be true or false, got "${value}"`);
  return value === "true";
}

function decode(raw: string): string {
  try {
    return decodeURIComponent(raw);
  } catch {
    throw invalid("url", "has invalid percent-encoding; encode characters as UTF-8, and write a literal % as %25");
  }
}

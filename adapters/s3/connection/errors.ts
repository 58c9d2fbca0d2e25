/** Classifies SDK errors as failed preconditions, transient failures or permanent failures. */

import { AgentmaticError, type ErrorCode } from "../../../src/errors.ts";
import { isClosedStoreError } from "../../../src/run/errors/closed-store-error.ts";

const byStatus: Readonly<Record<number, readonly [ErrorCode, string]>> = {
  400: ["Internal", "the endpoint rejected the request as invalid"],
  401: ["Unauthenticated", "the credentials are invalid"],
  403: ["PermissionDenied", "access was denied; check the credentials and the bucket policy"],
  404: ["FailedPrecondition", "the bucket does not exist"],
  405: ["Unsupported", "the endpoint does not support this operation"],
  501: ["Unsupported", "the endpoint does not support this operation"],
};

const transientStatuses: ReadonlySet<number> = new Set([408, 409, 425, 429]);
/**
 * Errors that a retry resolves whatever their status, for example because the SDK refreshes credentials or corrects
 * clock skew.
 */
const transientNames =
  /^(RequestTimeout|IncompleteBody|ExpiredToken|TokenRefreshRequired|RequestTimeTooSkewed|TemporaryRedirect)$/;
/** AWS, its KMS and compatible services also throttle with status 400 or 403. */
const throttling = /Throttl|SlowDown|TooManyRequests|(Request|Bandwidth|Rate)LimitExceeded/i;
const credentialErrors = /^(CredentialsProviderError|CredentialsError|TokenProviderError)$/;

/** AWS returns 404 instead of 412 for `If-Match` on a missing key. */
export function isPreconditionFailed(thrown: unknown): boolean {
  return describeError(thrown).status === 412 || isMissing(thrown);
}

/** Requires `NoSuchKey`, because a 404 from a misrouted proxy would make an existing thread look new. */
export function isMissing(thrown: unknown): boolean {
  const { status, name } = describeError(thrown);
  return status === 404 && name === "NoSuchKey";
}

/** R2 returns 429 if a key is written too often. */
export function isThrottled(thrown: unknown): boolean {
  return describeError(thrown).status === 429;
}

/**
 * A reset usually means that the server closed a keep-alive connection, as MinIO does after each failed precondition.
 */
export function isReset(thrown: unknown): boolean {
  const { code }: { code?: unknown } = Object(thrown);
  return code === "ECONNRESET" || code === "EPIPE";
}

export function isUnchanged(thrown: unknown): boolean {
  return describeError(thrown).status === 304;
}

/**
 * Returns true if the request can be retried; it may or may not have been applied. The loser of a write race gets 409
 * from AWS and 500 from Ceph's gateway (P22 in docs/internals/protocol.md).
 */
export function isTransient(thrown: unknown): boolean {
  if (thrown instanceof AgentmaticError) return thrown.code === "Unavailable" && !isClosedStoreError(thrown);
  if (lacksXmlParser(thrown)) return false;
  const { status, name } = describeError(thrown);
  if (status === undefined) return !credentialErrors.test(name);
  if (status === 404) return !name.startsWith("NoSuch");
  return (
    transientStatuses.has(status) ||
    transientNames.test(name) ||
    throttling.test(name) ||
    (status >= 500 && status !== 501)
  );
}

/**
 * Converts a failure for callers of the saver. The S3 message may contain keys and hosts, so it appears only in
 * `cause`.
 */
export function toSaverError(thrown: unknown, operation: string): AgentmaticError {
  if (thrown instanceof AgentmaticError) return thrown;
  const { status, name } = describeError(thrown);
  const details: Record<string, number> = status === undefined ? {} : { status };
  if (credentialErrors.test(name)) {
    const text =
      "S3: no credentials were found: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or pass the client option";
    return new AgentmaticError("Unauthenticated", text, { cause: redactError(thrown) });
  }
  if (lacksXmlParser(thrown)) {
    const text =
      "S3: this runtime lacks the globals DOMParser and Node, which the AWS SDK needs. Define them with @xmldom/xmldom (docs/backend/serverless.md)";
    return new AgentmaticError("FailedPrecondition", text, { cause: redactError(thrown) });
  }
  // This can be temporary, because the SDK may get the region from the instance metadata service.
  if (thrown instanceof Error && thrown.message === "Region is missing") {
    const text =
      "S3: no signing region was found. Set AWS_REGION, the bucketRegion option, or bucket_region in the URL.";
    return new AgentmaticError("Unavailable", text, { cause: redactError(thrown) });
  }
  if (isTransient(thrown)) {
    const reason = status === undefined ? (systemErrorCode(thrown) ?? name) : `${name}, ${status}`;
    const text = `S3 cannot be reached (${operation}: ${reason}). Check the endpoint or retry later.`;
    return new AgentmaticError("Unavailable", text, { cause: redactError(thrown), details });
  }
  if (/Quota/i.test(name)) {
    const text = `S3: the storage quota is exceeded (${operation}: ${name}, ${status}). Raise the quota or delete threads.`;
    return new AgentmaticError("Unavailable", text, { cause: redactError(thrown), details });
  }
  const [code, meaning] = byStatus[status ?? 0] ?? ["Internal", "the request failed"];
  return new AgentmaticError(code, `S3: ${meaning} (${operation}: ${name}, ${status})`, {
    cause: redactError(thrown),
    details,
  });
}

/** Returns the code of a socket, DNS or TLS error, such as `ECONNREFUSED`. `fetch` reports it in `cause`. */
function systemErrorCode(thrown: unknown): string | undefined {
  const { code, cause }: { code?: unknown; cause?: { code?: unknown } } = Object(thrown);
  return [code, cause?.code].find((value) => typeof value === "string");
}

/** In an edge bundle the SDK parses XML with the browser's DOM API, without which it cannot read listings or errors. */
function lacksXmlParser(thrown: unknown): boolean {
  return thrown instanceof ReferenceError && /\b(DOMParser|Node)\b/.test(thrown.message);
}

/** Copies only safe fields, because the SDK's error may echo the request, including its session token. */
function redactError(thrown: unknown): Error {
  const { message, code, $metadata }: { message?: string; code?: string; $metadata?: { requestId?: string } } =
    Object(thrown);
  const requestId = $metadata?.requestId;
  return Object.assign(
    new Error(message),
    { name: describeError(thrown).name },
    code && { code },
    requestId && { requestId },
  );
}

/** Creates the error for a successful response that lacks mandatory S3 fields and so came from some other server. */
export function notS3ResponseError(operation: string): AgentmaticError {
  return new AgentmaticError(
    "Unavailable",
    `S3 cannot be reached: the response to a ${operation} request is not an S3 response. Check the endpoint and any proxy.`,
  );
}

function describeError(thrown: unknown): { readonly status: number | undefined; readonly name: string } {
  if (typeof thrown !== "object" || thrown === null) return { status: undefined, name: "error" };
  const { name, $metadata, $response } = thrown as {
    name?: unknown;
    $metadata?: { httpStatusCode?: number };
    $response?: { statusCode?: number };
  };
  return { status: $metadata?.httpStatusCode ?? $response?.statusCode, name: String(name ?? "error") };
}

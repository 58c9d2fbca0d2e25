/**
 * Converts between `AgentmaticError` and `ConnectError`. The status comes from the table in src/errors.ts. The exact
 * code is sent as a `RunError` detail, so both sides throw the same error. `cause` is never sent.
 */
import type { MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { AgentmaticError, type ErrorCode, errorCodes, invalid, isErrorCode } from "../../../errors.ts";
import { type RunError, RunErrorSchema } from "../gen/agentmatic/v1/run_pb.ts";
import type { CallError, CallErrorSchema } from "../gen/agentmatic/v1/service_pb.ts";

/** How long to wait before trying again, in milliseconds. */
export const retryAfterHeader = "agentmatic-retry-after-ms";
/** The error's `details`, as percent-encoded JSON. */
export const detailsHeader = "agentmatic-error-details";

/** A detail that would make the header longer than this is left out: headers have limits of their own. */
const maxDetailsLength = 2048;

/**
 * Codes for statuses without a `RunError` detail, which come from the transport, a proxy or another server. Broken
 * streams (a reset, a missing trailer, a 502) map to `Unavailable`, so the call can fail over.
 */
const fallbackCodes: Readonly<Record<Code, ErrorCode>> = {
  // Local aborts are handled earlier, so this status means that the remote process is shutting down.
  [Code.Canceled]: "Unavailable",
  [Code.Unknown]: "Unavailable",
  [Code.InvalidArgument]: "InvalidArgument",
  [Code.DeadlineExceeded]: "DeadlineExceeded",
  [Code.NotFound]: "NotFound",
  [Code.AlreadyExists]: "AlreadyExists",
  [Code.PermissionDenied]: "PermissionDenied",
  [Code.ResourceExhausted]: "ResourceExhausted",
  [Code.FailedPrecondition]: "FailedPrecondition",
  [Code.Aborted]: "Unavailable",
  [Code.OutOfRange]: "InvalidArgument",
  [Code.Unimplemented]: "Unsupported",
  [Code.Internal]: "Unavailable",
  [Code.Unavailable]: "Unavailable",
  [Code.DataLoss]: "Unavailable",
  [Code.Unauthenticated]: "Unauthenticated",
};

/** Converts an error for the client. Unexpected errors are masked, because their messages may contain state. */
export function toConnectError(thrown: unknown): ConnectError {
  if (thrown instanceof ConnectError) return thrown;
  const error = AgentmaticError.is(thrown)
    ? AgentmaticError.from(thrown)
    : new AgentmaticError("Internal", "internal error");
  // A message that was cut inside a surrogate pair cannot be percent-encoded, and would break the response.
  const value = { code: error.code, message: error.message.toWellFormed() };
  return new ConnectError(value.message, errorCodes[error.code].connect, metadataOf(error), [
    { desc: RunErrorSchema, value },
  ]);
}

/** Converts a failed call's error on the client. If `signal` has aborted, its reason takes precedence. */
export function fromConnectError(thrown: unknown, signal?: AbortSignal): AgentmaticError {
  if (signal?.aborted) return abortError(signal.reason);
  if (AgentmaticError.is(thrown)) return AgentmaticError.from(thrown);
  if (!(thrown instanceof ConnectError)) return AgentmaticError.from(thrown);
  const unsendable = explainUnsendableField(thrown);
  if (unsendable) return unsendable;
  const [sent] = thrown.findDetails(RunErrorSchema);
  const code = sent && isErrorCode(sent.code) ? sent.code : fallbackCodes[thrown.code];
  const message = sent?.message ?? thrown.rawMessage;
  const details = detailsOf(thrown.metadata);
  const retryAfterMs = retryAfterOf(thrown.metadata);
  return new AgentmaticError(code, message, {
    cause: thrown,
    ...(retryAfterMs === undefined ? {} : { retryAfterMs }),
    ...(details ? { details } : {}),
  });
}

/** Connect reports a request that protobuf cannot encode as `Internal`, like a broken connection, which callers would retry. */
function explainUnsendableField({ rawMessage, metadata }: ConnectError): AgentmaticError | undefined {
  const [, name, problem] = /^serialize \w+: cannot encode field [\w.]+\.(\w+) to \w+: (.*)/s.exec(rawMessage) ?? [];
  // An error of the server has the headers of its response.
  if (name === undefined || !metadata.keys().next().done) return undefined;
  const field = name.replace(/_(\w)/g, (_, letter: string) => letter.toUpperCase());
  return invalid(field, `has the wrong type, or is out of range (${problem})`);
}

/** Encodes the error of a multiplexed call, which has no headers or trailers of its own. */
export function toCallError({
  code,
  rawMessage,
  metadata,
  details,
}: ConnectError): MessageInitShape<typeof CallErrorSchema> {
  const [sent] = details.flatMap((detail) =>
    "desc" in detail && detail.desc === RunErrorSchema ? [detail.value] : [],
  );
  return {
    status: code,
    message: rawMessage,
    ...(sent ? { error: sent as RunError } : {}),
    metadata: Object.fromEntries(metadata),
  };
}

export function fromCallError({ status, message, error, metadata }: CallError): AgentmaticError {
  const details = error ? [{ desc: RunErrorSchema, value: error }] : [];
  return fromConnectError(new ConnectError(message, status, metadata, details));
}

/** Returns true if the server sent the error. Otherwise the response was lost and the call's outcome is unknown. */
export function isServerResponse({ cause }: AgentmaticError): boolean {
  return !(cause instanceof ConnectError) || cause.findDetails(RunErrorSchema).length > 0;
}

/** Reports that a stream broke after the server had accepted it, which shows that the address is right. */
export function connectionLostError(message: string, cause?: unknown): AgentmaticError {
  return new AgentmaticError("Unavailable", message, { cause, details: { reason: "connection-lost" } });
}

export function isConnectionLostError({ details }: AgentmaticError): boolean {
  return details.reason === "connection-lost";
}

/** Converts an abort reason to `DeadlineExceeded` for a timeout, and to `Cancelled` otherwise. */
export function abortError(reason: unknown): AgentmaticError {
  if (AgentmaticError.is(reason)) return AgentmaticError.from(reason);
  const timedOut =
    (reason instanceof ConnectError && reason.code === Code.DeadlineExceeded) ||
    (reason instanceof Error && reason.name === "TimeoutError");
  return timedOut
    ? new AgentmaticError("DeadlineExceeded", "the call's deadline has passed", { cause: reason })
    : new AgentmaticError("Cancelled", "the call was cancelled", { cause: reason });
}

function metadataOf(error: AgentmaticError): Headers {
  const metadata = new Headers();
  if (error.retryAfterMs !== undefined) metadata.set(retryAfterHeader, String(Math.ceil(error.retryAfterMs)));
  const kept: [string, unknown][] = [];
  for (const entry of Object.entries(error.details)) {
    const text = encodeURIComponent(JSON.stringify(Object.fromEntries([...kept, entry])));
    if (text.length > maxDetailsLength) continue;
    kept.push(entry);
    metadata.set(detailsHeader, text);
  }
  return metadata;
}

function retryAfterOf(metadata: Headers): number | undefined {
  const text = metadata.get(retryAfterHeader);
  return text !== null && /^\d{1,9}$/.test(text) ? Number(text) : undefined;
}

function detailsOf(metadata: Headers): AgentmaticError["details"] | undefined {
  const text = metadata.get(detailsHeader);
  if (text === null || text.length > maxDetailsLength) return undefined;
  try {
    const value: unknown = JSON.parse(decodeURIComponent(text));
    if (typeof value !== "object" || value === null) return undefined;
    return Object.fromEntries(Object.entries(value).filter(([, item]) => isScalar(item)));
  } catch {
    // Malformed details are dropped so that the error itself is still reported.
    return undefined;
  }
}

function isScalar(value: unknown): boolean {
  return typeof value === "string" || typeof value === "number" || typeof value === "boolean";
}

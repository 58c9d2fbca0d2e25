/**
 * The package's error class, its error codes, and their Connect and HTTP statuses.
 *
 * Programs should rely on `code` and `details`. Messages are for people and may change.
 */

/** The transport statuses and retry behavior of an error code. */
export interface CodeInfo {
  /** Connect/gRPC status number (https://connectrpc.com/docs/protocol#error-codes). */
  readonly connect: number;
  /** HTTP status of the JSON routes. */
  readonly http: number;
  /** True if the same call may succeed later without changes. */
  readonly retryable: boolean;
}

/** Identifies what went wrong. `errorCodes` gives each code's HTTP status and whether it is retryable. */
export type ErrorCode =
  /** An input or option is invalid. Correct the field that the message names. */
  | "InvalidArgument"
  /** The graph's structure, routing or writes are invalid. Fix the node or channel that the message names. */
  | "InvalidGraph"
  /** A value cannot be stored without loss. Use a plain value at the reported path, or an untracked channel. */
  | "StateNotSerializable"
  /** The run, thread, graph or other resource does not exist. Check its ID and the tenant. */
  | "NotFound"
  /** The ID is already in use, such as a `runId` with different input. Use a new ID. */
  | "AlreadyExists"
  /** The caller is not allowed to perform this operation. Check its grants. */
  | "PermissionDenied"
  /** Credentials are missing, invalid or expired. Send valid ones. */
  | "Unauthenticated"
  /** The operation would break a residency rule. Check the regions of the workers, stores, models and tools. */
  | "ResidencyViolation"
  /** A queue, rate or size limit was reached. Retry after `retryAfterMs`, or reduce the request's size. */
  | "ResourceExhausted"
  /** The setup does not allow the operation, as with a store or graph version mismatch. Fix it before retrying. */
  | "FailedPrecondition"
  /** The thread has an unfinished run. Wait for that run or cancel it. */
  | "ThreadBusy"
  /** The claim's attempt does not match the run record, and the epoch is unchanged. Abandon the attempt. */
  | "StaleAttempt"
  /** A newer owner holds the thread, and nothing was written. Stop executing the run immediately. */
  | "FencedOut"
  /** A concurrent write won a compare-and-set. Read the current value and try again. */
  | "Conflict"
  /** The run exceeded its superstep limit. Check for an endless loop, or raise `maxSteps`. */
  | "StepLimit"
  /** The feature is not available, at least on this runtime or store. See the message for the cause. */
  | "Unsupported"
  /** A node threw an error. Inspect `cause`, which is that error or, from a worker, a copy of it. */
  | "NodeFailed"
  /** A node exceeded its run or idle timeout. Retry, raise the timeout, or send heartbeats. */
  | "Timeout"
  /** A circuit breaker is rejecting calls to a failing service. Retry after `retryAfterMs`. */
  | "CircuitOpen"
  /** The run exhausted its token or cost budget. Continue the thread with a larger budget. */
  | "BudgetExceeded"
  /** The run lost its worker too many times without progress. Check whether a node crashes the process. */
  | "DeadLettered"
  /** An unexpected error occurred. Check the logs, and report a bug if it persists. */
  | "Internal"
  /** A worker, store or provider is unreachable or returned an invalid response. Retry with backoff. */
  | "Unavailable"
  /** Stored state is corrupt, or existed only in a process that exited. Restore a backup or start a new thread. */
  | "DataLoss"
  /** The run or request passed its deadline. Retry with a longer timeout. */
  | "DeadlineExceeded"
  /** The run or request was cancelled. Start a new one if the work is still needed. */
  | "Cancelled";

const codes: Readonly<Record<ErrorCode, CodeInfo>> = {
  InvalidArgument: { connect: 3, http: 400, retryable: false },
  InvalidGraph: { connect: 3, http: 400, retryable: false },
  StateNotSerializable: { connect: 3, http: 400, retryable: false },
  NotFound: { connect: 5, http: 404, retryable: false },
  AlreadyExists: { connect: 6, http: 409, retryable: false },
  PermissionDenied: { connect: 7, http: 403, retryable: false },
  Unauthenticated: { connect: 16, http: 401, retryable: false },
  ResidencyViolation: { connect: 7, http: 403, retryable: false },
  ResourceExhausted: { connect: 8, http: 429, retryable: true },
  FailedPrecondition: { connect: 9, http: 412, retryable: false },
  ThreadBusy: { connect: 9, http: 409, retryable: true },
  StaleAttempt: { connect: 10, http: 409, retryable: false },
  FencedOut: { connect: 10, http: 409, retryable: false },
  Conflict: { connect: 10, http: 409, retryable: true },
  StepLimit: { connect: 11, http: 422, retryable: false },
  Unsupported: { connect: 12, http: 501, retryable: false },
  NodeFailed: { connect: 2, http: 500, retryable: false },
  Timeout: { connect: 4, http: 504, retryable: true },
  CircuitOpen: { connect: 14, http: 503, retryable: true },
  BudgetExceeded: { connect: 8, http: 402, retryable: false },
  DeadLettered: { connect: 10, http: 500, retryable: false },
  Internal: { connect: 13, http: 500, retryable: false },
  Unavailable: { connect: 14, http: 503, retryable: true },
  DataLoss: { connect: 15, http: 500, retryable: false },
  DeadlineExceeded: { connect: 4, http: 504, retryable: true },
  Cancelled: { connect: 1, http: 499, retryable: false },
};

/** The Connect status, HTTP status and retry behavior of every error code. */
export const errorCodes: Readonly<Record<ErrorCode, CodeInfo>> = codes;

export function isErrorCode(value: unknown): value is ErrorCode {
  return typeof value === "string" && Object.hasOwn(codes, value);
}

/** The longest message of an `AgentmaticError`. */
export const maxErrorChars = 16_000;
/** A field's name may be a caller's own text, such as an unknown option. */
const maxFieldChars = 500;

export interface ErrorOptions {
  /** The original error. It stays in this process unless graph code threw it: see {@link ErrorCause}. */
  cause?: unknown;
  /** The suggested delay before retrying, in milliseconds. */
  retryAfterMs?: number;
  /** Machine-readable context, such as a field, node or path. It must not contain state or secrets. */
  details?: Readonly<Record<string, string | number | boolean>>;
}

/**
 * The error type that this package throws. See {@link ErrorCode} for how to handle each code.
 *
 * @example
 * ```ts
 * try {
 *   await graph.invoke(input, { threadId });
 * } catch (error) {
 *   if (!AgentmaticError.is(error, "ThreadBusy")) throw error;
 *   console.log("Another run is active on this thread.");
 * }
 * ```
 */
export class AgentmaticError extends Error {
  readonly code: ErrorCode;
  readonly retryAfterMs: number | undefined;
  readonly details: Readonly<Record<string, string | number | boolean>>;

  constructor(code: ErrorCode, message: string, options: ErrorOptions = {}) {
    // A message may quote a request or a service's response, and is stored and sent to clients.
    const text = typeof message === "string" ? shortenText(message, maxErrorChars) : message;
    super(text, options.cause === undefined ? undefined : { cause: options.cause });
    this.name = "AgentmaticError";
    this.code = code;
    this.retryAfterMs = options.retryAfterMs;
    this.details = shortenDetails(options.details ?? {});
  }

  /** True if the same call may succeed later without changes. */
  get retryable(): boolean {
    return codes[this.code].retryable;
  }

  /** Converts any thrown value. An `AgentmaticError` keeps its code, and anything else gets the `fallback` code. */
  static from(thrown: unknown, fallback: ErrorCode = "Internal"): AgentmaticError {
    if (thrown instanceof AgentmaticError) return thrown;
    if (isErrorLike(thrown)) {
      // An error from another copy of this package has the same shape but a different class.
      if (thrown.name === "AgentmaticError" && isErrorCode(thrown.code)) {
        const { details = {}, retryAfterMs } = thrown as Partial<AgentmaticError>;
        const retry = retryAfterMs === undefined ? {} : { retryAfterMs };
        return new AgentmaticError(thrown.code, thrown.message, { cause: thrown, details, ...retry });
      }
      return new AgentmaticError(fallback, thrown.message || thrown.name, { cause: thrown });
    }
    return new AgentmaticError(fallback, describeNonError(thrown), { cause: thrown });
  }

  /** Tests for an `AgentmaticError` from any copy of this package, optionally with one of the given codes. */
  static is(thrown: unknown, ...wanted: ErrorCode[]): thrown is AgentmaticError {
    if (!isErrorLike(thrown) || thrown.name !== "AgentmaticError" || !isErrorCode(thrown.code)) return false;
    return wanted.length === 0 || wanted.includes(thrown.code);
  }
}

/** The fields of an error that may be stored in a run record and sent to a client. */
export interface ErrorValue {
  readonly code: ErrorCode;
  readonly message: string;
  readonly details?: Readonly<Record<string, string | number | boolean>>;
  /** What graph code threw, if that ended the run. */
  readonly cause?: ErrorCause;
}

/** A copy of an error thrown by graph code. It is encrypted, restricted and erased together with the run's state. */
export interface ErrorCause {
  readonly name: string;
  /** At most 2,000 characters, without the rows and query parameters that database libraries quote. */
  readonly message: string;
  /** The error's `code`, such as `ECONNRESET`. */
  readonly code?: string;
  /** The error's `status` or `statusCode`, such as 429. */
  readonly status?: number;
  /** At most 12 frames. */
  readonly stack?: string;
  /** The classes and fields of what was thrown, in an opaque form from which `invoke` and `result` rebuild it. The runs API omits it. */
  readonly encoded?: string;
  /** A chain has at most 8 errors. */
  readonly cause?: ErrorCause;
}

export function errorValue(error: AgentmaticError): ErrorValue {
  return { code: error.code, message: error.message, details: error.details };
}

export function fromErrorValue(value: ErrorValue): AgentmaticError {
  return new AgentmaticError(value.code, value.message, value.details ? { details: value.details } : {});
}

/** Creates an `InvalidArgument` error with the message "field: problem". A constant `reason` tells failures apart. */
export function invalid(name: string, problem: string, reason?: string): AgentmaticError {
  const field = shortenText(name, maxFieldChars);
  return new AgentmaticError("InvalidArgument", `${field}: ${problem}`, {
    details: reason ? { field, reason } : { field },
  });
}

/** Lists every key of an options type, so that omitting one is a compile error. */
export type OptionNames<Options> = { readonly [Name in keyof Required<Options>]: true };

/**
 * Rejects unknown options, because a misspelled approval, budget or token would otherwise be silently ignored.
 *
 * @param hints Maps the option names of other libraries to ours.
 * @throws `InvalidArgument` with `prefix` before the option's name.
 */
export function checkNames(
  prefix: string,
  options: object,
  names: Readonly<Record<string, true>>,
  hints: Readonly<Record<string, string>> = {},
): void {
  for (const [name, value] of Object.entries(options)) {
    if (value === undefined || Object.hasOwn(names, name)) continue;
    const suggestion = Object.hasOwn(hints, name) ? hints[name]! : "";
    const hint = Object.hasOwn(names, suggestion)
      ? `is called ${suggestion} here`
      : `is not one of the supported options: ${Object.keys(names).join(", ")}`;
    throw invalid(`${prefix}${name}`, hint);
  }
}

/** Cuts a text that is longer than `maxChars`, and ends it with an ellipsis. */
export function shortenText(text: string, maxChars: number): string {
  return text.length > maxChars ? `${text.slice(0, maxChars - 1).toWellFormed()}…` : text;
}

function shortenDetails(details: AgentmaticError["details"]): AgentmaticError["details"] {
  const isLong = (value: unknown): value is string => typeof value === "string" && value.length > maxErrorChars;
  if (!Object.values(details).some(isLong)) return details;
  return Object.fromEntries(
    Object.entries(details).map(([name, value]) => [name, isLong(value) ? shortenText(value, maxFieldChars) : value]),
  );
}

function isErrorLike(value: unknown): value is Error & { code?: unknown } {
  return typeof value === "object" && value !== null && "message" in value && "name" in value;
}

/** Clients such as supabase-js return plain objects as errors. Their other fields may contain state, so only the usual ones are read. */
function describeNonError(value: unknown): string {
  if (typeof value === "function") return "a non-error was thrown: a function";
  if (typeof value === "string") return `a non-error was thrown: ${JSON.stringify(value.slice(0, 2_000))}`;
  if (typeof value !== "object" || value === null) return `a non-error was thrown: ${String(value)}`;
  try {
    const { message, error, code } = value as { message?: unknown; error?: { message?: unknown }; code?: unknown };
    const text = [message, error?.message, error, code].find((each) => typeof each === "string" && each !== "");
    if (text) return text as string;
  } catch {
    // A getter threw.
  }
  return "an object without a message was thrown";
}

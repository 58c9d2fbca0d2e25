/** Classifies driver errors and converts them to `AgentmaticError`. */
import { AgentmaticError, type ErrorCode } from "../../../src/errors.ts";

/** Driver and socket error codes after which the statement's outcome is unknown. */
const connectionErrorCodes: ReadonlySet<string> = new Set([
  "CONNECTION_CLOSED",
  "CONNECTION_DESTROYED",
  "CONNECTION_ENDED",
  "CONNECT_TIMEOUT",
  "READ_ONLY",
  // These have no `syscall` field when they come from a TLS handshake or a host with several addresses.
  "ECONNREFUSED",
  "ECONNRESET",
  "EHOSTUNREACH",
  "ENETUNREACH",
  "EPIPE",
  "ETIMEDOUT",
  "ERR_SOCKET_CLOSED",
  "ERR_STREAM_DESTROYED",
  "ERR_STREAM_WRITE_AFTER_END",
]);

// https://www.postgresql.org/docs/current/errcodes-appendix.html
const connectionSqlStates = /^(08|57P0[1235]|53300|25006)/;
const connectionErrorReasons: ReadonlyMap<string, string> = new Map([
  ["READ_ONLY", "the server is a standby or read-only"],
  ["25006", "25006: the database is read-only"],
  ["53300", "53300: the connection limit of the server or role was reached"],
]);
const contentionSqlStates: ReadonlySet<string> = new Set(["40001", "40P01", "55P03"]);
const byState: readonly [RegExp, ErrorCode, string][] = [
  [/^(3F000|42P01|42703)$/, "FailedPrecondition", "the schema is not set up for this version: call setup() once"],
  [
    /^3D000$/,
    "FailedPrecondition",
    "the database does not exist. Create it, or correct its name in the connection URL",
  ],
  [
    /^22P05$/,
    "InvalidArgument",
    "an ID or name has a character that the database encoding cannot represent. Use a UTF8 database",
  ],
  // The driver also reports this code when its own retry fails for any reason.
  [/^26000$/, "Unavailable", "a prepared statement no longer exists. Behind a connection pooler, set prepare: false"],
  [
    /^28000$/,
    "Unauthenticated",
    "the login was rejected. Check the user, sslmode (the server may require TLS) and pg_hba.conf",
  ],
  [/^28/, "Unauthenticated", "authentication failed. Check the user and password"],
  [/^42501$/, "PermissionDenied", "permission denied. Grant the user access to the schema and its tables"],
  // `ResourceExhausted` would reach clients as 429, which blames them and which alerts ignore.
  [/^53100$/, "Unavailable", "the server's disk is full. Add space or delete threads"],
  [/^53/, "Unavailable", "the server is out of memory or another resource"],
  [/^54/, "ResourceExhausted", "a server limit was exceeded"],
  [/^58030$/, "Unavailable", "the server could not read or write a file"],
  [
    /^57014$/,
    "DeadlineExceeded",
    "the statement timed out. Check for locks and server load, or raise statementTimeoutMs",
  ],
];

/** Certificate errors are not retryable (https://nodejs.org/api/tls.html#x509-certificate-error-codes). */
const certificateCodes = /^(ERR_TLS_CERT_|CERT_|DEPTH_ZERO_|SELF_SIGNED_|UNABLE_TO_|HOSTNAME_MISMATCH|INVALID_CA)/;

/** The one code that PgBouncer uses for all errors, that of Supabase's pooler, and RDS Proxy's "feature not supported". */
const poolerSqlStates: ReadonlySet<string> = new Set(["08P01", "XX000", "0A000"]);

const rejectedSettings = /startup parameter|RDS Proxy .* support (the option|command-line options)/;

/** Poolers' errors are matched by message. PgBouncer's other errors mean that the server is unreachable. */
const byPooler: readonly [RegExp, ErrorCode, string][] = [
  [
    rejectedSettings,
    "FailedPrecondition",
    "The Postgres connection pooler rejected the session settings. Remove pooler: false, statementTimeoutMs and settings in the URL. " +
      "Set timeouts and other settings on a role that only agentmatic uses.",
  ],
  [
    /authentication failed|no such user|Tenant or user not found/,
    "Unauthenticated",
    "Authentication with the Postgres pooler failed. Check the user and password.",
  ],
  [
    /no such database/,
    "FailedPrecondition",
    "The Postgres pooler reports that the database does not exist. Check the database name.",
  ],
];

/** Creates an error in the shape that the driver throws. */
export function connectionError(
  code: "CONNECTION_CLOSED" | "CONNECTION_ENDED" | "CONNECT_TIMEOUT" | "READ_ONLY",
): Error {
  return Object.assign(new Error(code), { code });
}

export function isConnectTimeout(thrown: unknown): boolean {
  return fields(thrown).code === "CONNECT_TIMEOUT";
}

/** Whether the statement could not be sent or its outcome is unknown. The caller should retry it unchanged. */
export function isConnectionError(thrown: unknown): boolean {
  const { code, syscall } = fields(thrown);
  if (matchPoolerError(thrown)) return false;
  if (sqlState(thrown) !== undefined) return connectionSqlStates.test(String(code)) || isProxyRejection(thrown);
  return typeof syscall === "string" || (typeof code === "string" && connectionErrorCodes.has(code));
}

/** Supabase's pooler and Neon's proxy report a full pool, a quota or an unreachable server as XX000 (internal error). */
function isProxyRejection(thrown: unknown): boolean {
  const { code, message, severity, severity_local } = fields(thrown);
  if (code !== "XX000") return false;
  return (
    (severity ?? severity_local) === "FATAL" || /connect|max client|pool|quota|control plane/i.test(String(message))
  );
}

/** True if the TLS handshake failed, or pg_hba.conf rejected the connection, which it may do because of TLS. */
export function mayBeTlsRejection(thrown: unknown): boolean {
  const { code, message } = fields(thrown);
  return /^(ERR_SSL_|EPROTO$)/.test(String(code)) || (code === "28000" && /\bSSL\b/.test(String(message)));
}

/** Whether a concurrent transaction caused the rollback, so that a retry may succeed. */
export function isContention(thrown: unknown): boolean {
  return contentionSqlStates.has(sqlState(thrown) ?? "");
}

/** Whether a converted error says that the server cancelled the statement. */
export function isStatementTimeout(thrown: unknown): boolean {
  return AgentmaticError.is(thrown) && thrown.details.sqlstate === "57014";
}

/** Whether a pooler has refused a login because of the session's settings. */
export function rejectsSessionSettings(thrown: unknown): boolean {
  return matchPoolerError(thrown)?.[0] === rejectedSettings;
}

function matchPoolerError(thrown: unknown): (typeof byPooler)[number] | undefined {
  const { code, message } = fields(thrown);
  return poolerSqlStates.has(String(code)) ? byPooler.find(([pattern]) => pattern.test(String(message))) : undefined;
}

/** Returns the SQLSTATE, or undefined if the error did not come from the server. */
export function sqlState(thrown: unknown): string | undefined {
  // PgBouncer sends only `severity_local`, not `severity`.
  const { code, severity_local: severity } = fields(thrown);
  return typeof severity === "string" && typeof code === "string" ? code : undefined;
}

/**
 * Converts a driver error for the saver's callers. The server's detail field is dropped because it may contain user
 * data. `details.sqlstate` is set if the server rejected the statement.
 */
export function toSaverError(thrown: unknown): AgentmaticError {
  if (thrown instanceof AgentmaticError) return thrown;
  const { code, message } = fields(thrown);
  if (isConnectionError(thrown)) {
    const why = isProxyRejection(thrown)
      ? `XX000: ${String(message)}`
      : (connectionErrorReasons.get(String(code)) ?? String(code));
    return new AgentmaticError(
      "Unavailable",
      `Postgres cannot be reached (${why}). Check that the server is running and accepts connections.`,
      { cause: sanitizeCause(thrown) },
    );
  }
  const pooler = matchPoolerError(thrown);
  if (pooler) return new AgentmaticError(pooler[1], pooler[2], { cause: sanitizeCause(thrown) });
  const state = sqlState(thrown);
  if (state === undefined && certificateCodes.test(String(code))) {
    const text = `The Postgres server's certificate could not be verified (${String(code)}). Check the host name, and set sslrootcert to its CA certificate.`;
    return new AgentmaticError("FailedPrecondition", text, { cause: sanitizeCause(thrown) });
  }
  if (state === undefined) {
    return new AgentmaticError("Internal", `Unexpected Postgres driver error: ${String(code ?? "unknown")}`, {
      cause: sanitizeCause(thrown),
    });
  }
  // As the answer to a statement, this state means something else.
  if (state === "55000" && fields(thrown).severity === "FATAL") {
    const text = "Postgres: the database does not accept connections. Check its ALLOW_CONNECTIONS setting (55000)";
    return new AgentmaticError("Unavailable", text, { cause: sanitizeCause(thrown), details: { sqlstate: state } });
  }
  const [, errorCode, meaning] = byState.find(([pattern]) => pattern.test(state)) ?? [];
  const collided = contentionSqlStates.has(state);
  return new AgentmaticError(
    errorCode ?? (collided ? "Unavailable" : "Internal"),
    `Postgres: ${meaning ?? (collided ? "the statement conflicted with a concurrent transaction. Retry it" : String(message))} (${state})`,
    { cause: sanitizeCause(thrown), details: { sqlstate: state } },
  );
}

/** Copies only safe fields. Driver errors carry parameters and row values, which must not reach logs. */
function sanitizeCause(thrown: unknown): Error {
  const { code, message, constraint_name, table_name, routine } = fields(thrown);
  const safe = Object.entries({ code, constraint_name, table_name, routine }).filter(
    ([, value]) => value !== undefined,
  );
  return Object.assign(new Error(String(message)), Object.fromEntries(safe));
}

function fields(thrown: unknown): Partial<Record<string, unknown>> {
  return typeof thrown === "object" && thrown !== null ? (thrown as Record<string, unknown>) : {};
}

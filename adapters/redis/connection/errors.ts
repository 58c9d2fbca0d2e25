/** Classifies transport failures as transient or permanent and converts them to `AgentmaticError`. */

import { AgentmaticError, type ErrorCode } from "../../../src/errors.ts";
import { closedStoreError } from "../../../src/run/errors/closed-store-error.ts";
import { ReplyError } from "./transport-interface.ts";

/**
 * Error codes for which the command did not run but may succeed soon: the server is loading, failing over, busy or
 * unable to persist.
 */
const transientCodes: ReadonlySet<string> = new Set([
  "LOADING",
  "READONLY",
  "MASTERDOWN",
  "CLUSTERDOWN",
  "TRYAGAIN",
  "BUSY",
  "MISCONF",
  "NOREPLICAS",
  "UNKILLABLE",
]);

type KnownError = readonly [code: ErrorCode, meaning: string, reason?: string];

const errorsByCode: Readonly<Record<string, KnownError>> = {
  OOM: ["Unavailable", "the server is out of memory; raise maxmemory or delete threads"],
  NOAUTH: ["Unauthenticated", "the server requires a password; add it to the URL"],
  WRONGPASS: ["Unauthenticated", "the username, password or token is invalid"],
  NOPERM: ["PermissionDenied", "the user lacks permission for a command that the saver needs; check its ACL"],
  WRONGTYPE: ["FailedPrecondition", "keys under this prefix hold other data; choose a different prefix"],
  MOVED: ["FailedPrecondition", "the server is a Redis Cluster node; set the option cluster: true"],
  ASK: ["FailedPrecondition", "the server is a Redis Cluster node; set the option cluster: true"],
  CROSSSLOT: ["Internal", "a script accessed keys in different hash slots"],
};

const connectionLimit = /max number of clients|max concurrent connections|too many connections/i;

/** Matches the messages of hosted services about a quota, rate or size limit. */
const serviceLimit =
  /max (daily |monthly )?request|limit exceeded|too large|quota|rate.?limit|throttl|too many requests/i;

export const sentinelAdvice =
  "Redis Sentinel is not supported. Use an address that always leads to the current primary";

const errorsByMessage: readonly (readonly [RegExp, ...KnownError])[] = [
  [
    /unknown command ['"`]?(eval|select|cluster)/i,
    "FailedPrecondition",
    `the server lacks the commands of a data node, so it is probably a Sentinel. ${sentinelAdvice}`,
  ],
  [
    /cluster support disabled/i,
    "FailedPrecondition",
    "the server is not a Redis Cluster node; remove the option cluster",
  ],
  [
    /DB index is out|SELECT is not allowed/i,
    "FailedPrecondition",
    "the database number in the URL does not exist on this server",
    "unknown-database",
  ],
  [connectionLimit, "Unavailable", "the server has reached its connection limit; raise maxclients or retry later"],
  [/capacity quota/i, "Unavailable", "the database is full; raise its quota or delete threads"],
  [serviceLimit, "ResourceExhausted", "a quota, rate or size limit of the service was exceeded"],
  [
    /user executing the script can't|ACL failure in script/i,
    "PermissionDenied",
    "the user lacks permission for a command that a script needs; check its ACL",
  ],
  [/unauthori[sz]ed/i, "Unauthenticated", "the token is invalid"],
];

/**
 * Returns true if the call should be repeated, because its outcome is unknown or the server is temporarily unavailable.
 */
export function isTransient(thrown: unknown): boolean {
  if (thrown instanceof AgentmaticError) return false;
  return !(thrown instanceof ReplyError) || transientCodes.has(thrown.prefix) || connectionLimit.test(thrown.message);
}

/** Returns true if the server no longer accepts writes, so reconnecting may reach the new primary. */
export function isFailover(thrown: unknown): boolean {
  return thrown instanceof ReplyError && (thrown.prefix === "READONLY" || thrown.prefix === "MASTERDOWN");
}

/**
 * Converts a failure for callers of the saver. The message includes only the Redis error code, because server messages
 * may quote arguments.
 */
export function toSaverError(server: string, thrown: unknown): AgentmaticError {
  if (thrown instanceof AgentmaticError) return thrown;
  if (!(thrown instanceof ReplyError)) {
    return new AgentmaticError(
      "Unavailable",
      `${server} cannot be reached (${labelOf(thrown)}). Check the URL and that the server is running.`,
      {
        retryAfterMs: 1000,
      },
    );
  }
  const { prefix, message } = thrown;
  const details = { redis: prefix };
  if (transientCodes.has(prefix)) {
    return new AgentmaticError("Unavailable", `${server} is temporarily unavailable (${prefix}). Retry later.`, {
      details,
      retryAfterMs: 1000,
    });
  }
  const known = errorsByCode[prefix] ?? errorsByMessage.find(([pattern]) => pattern.test(message))?.slice(1);
  const [code, meaning, reason] = (known as KnownError | undefined) ?? ["Internal", "a command failed"];
  return new AgentmaticError(code, `${server}: ${meaning} (${prefix})`, {
    details: reason ? { ...details, reason } : details,
    cause: new Error(redactArguments(message)),
  });
}

/** Creates a retryable connection error. Callers of the saver see only its `code`. */
export function connectionError(code: string): Error {
  return Object.assign(new Error(code), { code });
}

export function closedError(): AgentmaticError {
  return closedStoreError("Redis");
}

function labelOf(thrown: unknown): string {
  if (typeof thrown !== "object" || thrown === null) return "error";
  const { code, cause, name } = thrown as { code?: unknown; cause?: unknown; name?: unknown };
  if (typeof code === "string") return code;
  const inner = typeof cause === "object" && cause !== null ? (cause as { code?: unknown }).code : undefined;
  if (typeof inner === "string") return inner;
  return name === "Error" ? thrown.constructor.name : String(name ?? "error");
}

/** Strips user data from a server message: Redis quotes arguments, and the Upstash client appends the whole command. */
function redactArguments(message: string): string {
  return message
    .replace(/,? command was:[\s\S]*$/, "")
    .split(/['"`]/, 1)[0]!
    .slice(0, 200);
}

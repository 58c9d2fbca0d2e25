/** A thread's TTL is kept in its metadata, where a coordinator's background cleanup finds it. */
import type { JsonObject } from "../../../run/request/json-types.ts";
import { ttlKey, ttlOf } from "../../../run/store/thread-record.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import type { RequestFields } from "../request/request-fields.ts";

export const ttlStrategies = ["delete", "keep_latest"] as const;

/** Returns the metadata for a request's `ttl`, if it has one. */
export function readTtl(fields: RequestFields): JsonObject | undefined {
  const ttl = typeof fields.value("ttl") === "number" ? fields : fields.nested("ttl");
  const ttlMs = ttl.minutesAsMs("ttl");
  return ttlMs === undefined
    ? undefined
    : { [ttlKey]: { strategy: ttl.oneOf("strategy", ttlStrategies) ?? "delete", ttlMs } };
}

/** Returns the metadata that restarts a thread's own TTL, or else the server's default. */
export function restartTtl({ threadTtl }: ApiCall, metadata: JsonObject): JsonObject | undefined {
  const ttl = ttlOf(metadata) ?? threadTtl;
  return ttl && { [ttlKey]: { strategy: ttl.strategy, ttlMs: ttl.ttlMs } };
}

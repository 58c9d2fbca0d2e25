/**
 * Retries what an outage fails in a turn: the saving of its answer, and a body that fails in a recovery at a point that its first
 * execution got past, such as the connection to a tool server.
 */
import type { NodeContext } from "../../../../engine/graph/nodes/node-context.ts";
import { type RetryPolicy, withRetry } from "../../../../engine/policy/retry.ts";

/** Lasts about two minutes, which outlasts the restart of a server or a database. */
export const outageBackoff = { initialInterval: 1_000, maxInterval: 30_000, maxAttempts: 9 } as const;

const recoveryErrors: WeakSet<object> = new WeakSet();

/** The workflow's policy. Unlike a node's structure, it is no part of the graph's version. */
export const recoveryRetryPolicy: RetryPolicy = {
  ...outageBackoff,
  retryOn: (error) => recoveryErrors.has(error as object),
};

/** Returns an error that the policy retries. */
export function markForRetry(thrown: unknown): object {
  const error = typeof thrown === "object" && thrown !== null ? thrown : new Error(String(thrown));
  recoveryErrors.add(error);
  return error;
}

/** The callbacks in which an application saves the answer. */
export const endCallbacks: readonly string[] = ["onEnd", "onFinish"];

/** Repeats a save after a transient error. A crash repeats it too, so it already has to be idempotent. */
export function saveWithRetries({ ports, signal, runId, graph }: NodeContext, save: () => unknown): Promise<unknown> {
  return withRetry([outageBackoff], async () => await save(), { ports, signal, name: "onEnd", run: { runId, graph } });
}

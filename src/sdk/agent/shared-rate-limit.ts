/** The `sharedLimit` option of models and tools, which limits calls across all processes that share the store. */
import type { NodeContext } from "../../engine/graph/nodes/node-context.ts";
import { checkLimit, type LimitPolicy } from "../../engine/policy/rate-limit/limit-policy.ts";
import type { LimitPass } from "../../engine/policy/rate-limit/limit-registry.ts";

/** A fixed rate limit, or a function that selects one for each call, such as one limit per customer. */
export type SharedModelLimit =
  | LimitPolicy
  | ((context: Pick<NodeContext, "runId" | "threadId" | "context">) => LimitPolicy);

export function checkSharedLimit(limit: SharedModelLimit | undefined, field: string): void {
  if (limit !== undefined && typeof limit !== "function") checkLimit(field, limit);
}

/** Waits until the shared limit allows one more call. */
export async function acquirePermit(limit: SharedModelLimit, context: NodeContext): Promise<LimitPass> {
  return await context.limit(typeof limit === "function" ? limit(context) : limit);
}

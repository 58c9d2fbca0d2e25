/** Keeps a node that runs again, after a pause, a crash or a retry, from submitting its runs again. */
import { currentContextOrNone } from "../../engine/graph/nodes/node-context.ts";
import { hashArguments } from "../../engine/records/calls/stored-call.ts";
import type { TaskAttempt } from "../../engine/scope/task-attempt.ts";
import { AgentmaticError } from "../../errors.ts";
import type { Ids } from "../../ports.ts";
import { toIdempotencyUuid } from "../../run/derived-ids/idempotency-uuid.ts";
import type { SubmitOptions } from "./config/invoke-config.ts";

/** How often each execution of a node has submitted, by graph and options. */
const countsByAttempt: WeakMap<TaskAttempt, Map<string, number>> = new WeakMap();

/**
 * Calls `submit` with the source of its run's ID. In a node of a stored graph, that ID derives from the node's task and the call's number,
 * so admission recognizes a repeat. A call whose input differs from the stored one is no repeat, and gets a new ID from `ids`.
 */
export async function submitOncePerNode<Result>(
  graph: string,
  options: SubmitOptions,
  ids: Ids,
  submit: (ids: Ids) => Promise<Result>,
): Promise<Result> {
  // A run in a transaction belongs to that transaction's rows, which a repeat writes again.
  const id = options.runId === undefined && !options.transaction ? deriveId(graph, options) : undefined;
  if (id === undefined) return await submit(ids);
  try {
    return await submit({ next: () => id });
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "AlreadyExists")) throw thrown;
    return await submit(ids);
  }
}

function deriveId(graph: string, { threadId, user, tenant, context, metadata }: SubmitOptions): string | undefined {
  const attempt = (currentContextOrNone() as { readonly taskAttempt?: TaskAttempt } | undefined)?.taskAttempt;
  if (!attempt?.options.scope.saver || attempt.parent || attempt.options.location.plan.functional) return undefined;
  const counts = countsByAttempt.get(attempt) ?? new Map<string, number>();
  const name = hashArguments([graph, threadId, user, tenant, context, metadata]);
  const count = counts.get(name) ?? 0;
  countsByAttempt.set(attempt, counts.set(name, count + 1));
  // The correlation ID tells the run from an expired one that had the same ID.
  const { idempotencyKey, correlationId } = attempt.context;
  return toIdempotencyUuid(`${idempotencyKey}/${correlationId}/submit/${name}/${count}`);
}

/** Keeps a node that runs again, after a pause, a crash or a retry, from submitting its runs again. */
import { currentContextOrNone } from "../../engine/graph/nodes/node-context.ts";
import { hashArguments } from "../../engine/records/calls/stored-call.ts";
import type { TaskAttempt } from "../../engine/scope/task-attempt.ts";
import { AgentmaticError } from "../../errors.ts";
import type { Ids } from "../../ports.ts";
import type { Call } from "../../run/api/middleware.ts";
import { withRetryKey } from "../../run/api/repair/retry-keys.ts";
import { toIdempotencyUuid } from "../../run/derived-ids/idempotency-uuid.ts";
import { ambientRun } from "../../run/residency/ambient-run.ts";
import { withInheritedOwner } from "../../run/residency/inherit-owner.ts";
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
  const { runId, transaction, threadId, user, tenant, context, metadata, signal } = options;
  // A run in a transaction belongs to that transaction's rows, which a repeat writes again.
  if (runId !== undefined || transaction) return await submit(ids);
  const identity = [graph, threadId, user, tenant, context, metadata, signal];
  return await submitWithDerivedId(identity, (derived = ids) => submit(derived));
}

/** Like `submitOncePerNode`, for a `submit` call of the runs API. */
export async function submitCallOncePerNode<Result>(
  call: Call,
  submit: (call: Call) => Promise<Result>,
): Promise<Result> {
  const { runId, graph, threadId, context, settings, metadata, signal, version, webhook } = call.request;
  // The service reports an invalid thread ID.
  if (runId !== undefined || (threadId !== undefined && typeof threadId !== "string")) return await submit(call);
  // A trace and an `AbortSignal` are new in each execution.
  const owner = { ...context, trace: undefined };
  const identity = [graph, threadId, owner, settings, metadata, Array.isArray(signal) && signal, version, webhook];
  return await submitWithDerivedId(identity, async (derived) => {
    if (!derived) return await submit(call);
    // The ID may need the prefix of the tenant that the run is going to inherit.
    const owned = withInheritedOwner((await ambientRun()?.resolveOwner()) ?? {}, call.request);
    const keyed = withRetryKey({ ...call, request: owned }, derived);
    return await submit({ ...call, request: { ...call.request, runId: keyed.runId!, hasGeneratedId: true } });
  });
}

/** `identity` has what tells two submissions with equal input apart. `submit` gets no argument if its run needs a new ID. */
async function submitWithDerivedId<Result>(
  identity: readonly unknown[],
  submit: (derived?: Ids) => Promise<Result>,
): Promise<Result> {
  const id = deriveId(identity);
  if (id === undefined) return await submit();
  try {
    return await submit({ next: () => id });
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "AlreadyExists")) throw thrown;
    return await submit();
  }
}

function deriveId(identity: readonly unknown[]): string | undefined {
  const attempt = (currentContextOrNone() as { readonly taskAttempt?: TaskAttempt } | undefined)?.taskAttempt;
  if (!attempt?.options.scope.saver || attempt.parent || attempt.options.location.plan.functional) return undefined;
  const counts = countsByAttempt.get(attempt) ?? new Map<string, number>();
  const name = hashArguments(identity);
  const count = counts.get(name) ?? 0;
  countsByAttempt.set(attempt, counts.set(name, count + 1));
  // The correlation ID tells the run from an expired one that had the same ID.
  const { idempotencyKey, correlationId } = attempt.context;
  return toIdempotencyUuid(`${idempotencyKey}/${correlationId}/submit/${name}/${count}`);
}

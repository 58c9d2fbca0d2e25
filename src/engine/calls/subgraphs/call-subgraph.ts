/** Starts subgraphs. That is recursion, so the floor above runs them, through `RunScope.runSubgraph`. */

import { copyInput } from "../../graph/copy-input.ts";
import type { Plan } from "../../graph/execution-plan.ts";
import type { Nestable } from "../../graph/nodes/node-context.ts";
import type { Slot } from "../../records/calls/slot.ts";
import { slotOf } from "../../replay/identity/call-names.ts";
import type { CallRequest } from "../../replay/identity/call-request.ts";
import { toStoredInput } from "../../replay/identity/retried-calls.ts";
import { makeCall } from "../../replay/make-call.ts";
import { attemptEndedError } from "../../scope/cancellation-scope.ts";
import type { ActivityListener, SubgraphCall } from "../../scope/run-scope.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import { checkpointIdPrefix } from "../../state/in-memory-snapshot.ts";
import { subgraphNamespaces } from "../../state/namespaces.ts";

/** Implements `ctx.invoke`. */
export function callSubgraph(
  contextOwner: TaskAttempt,
  graph: Nestable,
  givenInput: unknown,
  id: string | undefined,
): Promise<unknown> {
  const { subgraphState: state, own: overrides } = graph;
  const plan = graph.plan as Plan;
  // The caller continues before the subgraph reads its input.
  const input = copyInput(plan, givenInput);
  const request: CallRequest = {
    kind: "subgraph",
    name: plan.name,
    args: [input],
    id,
    contextOwner,
    plan,
    context: overrides && "context" in overrides ? overrides.context : undefined,
    sharesState: state === "thread",
  };
  return makeCall(request, (caller, call) => {
    if (contextOwner.isAbandoned) return Promise.reject(attemptEndedError());
    const storedInput = toStoredInput(call.fields);
    return runSubgraph(caller, plan, state, input, { slot: slotOf(call), id, overrides, storedInput });
  });
}

interface CallOptions extends Partial<Pick<SubgraphCall, "id" | "overrides" | "storedInput">> {
  readonly slot: Slot;
}

/** Runs a subgraph node, or a graph passed to `ctx.invoke`. */
export function runSubgraph(
  attempt: TaskAttempt,
  plan: Plan,
  state: Nestable["subgraphState"],
  input: unknown,
  { slot, id, overrides, storedInput }: CallOptions = { slot: 0 },
): Promise<unknown> {
  if (attempt.isAbandoned) return Promise.reject(attemptEndedError());
  const { scope, location, task, trace, retryAttempt, within } = attempt.options;
  const position = attempt.positionOf(slot);
  const node = within?.node ?? task.node.name;
  const parentTask: ActivityListener = {
    heartbeat: () => attempt.heartbeat(),
    progress: () => attempt.progress(),
    pauseIdleTimeout: (wait) => attempt.pauseIdleTimeout(wait),
    resumed: () => attempt.countResume(),
  };
  const work = scope.runSubgraph({
    scope: { ...scope, cancellation: attempt.acquireChildScope(), parentTask, parentContext: attempt.context },
    plan,
    state,
    input,
    overrides,
    id,
    storedInput,
    // Without a checkpointer calls share no state, so each needs its own namespace.
    ...subgraphNamespaces(location, scope.journal.persists ? state : "call", node, task.index, position),
    caller: attempt.firstTaskId,
    checkpointPrefix: checkpointIdPrefix(location.checkpointId) || scope.runId,
    fresh: state !== "thread" && location.fresh && retryAttempt === 1,
    trace,
  });
  const release = () => attempt.releaseChildScope();
  work.then(release, release);
  attempt.trackSubgraph(work);
  return work;
}

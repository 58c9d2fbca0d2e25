/**
 * Identifies one invocation of a subgraph, and decides whether it resumes from an earlier attempt's checkpoint or
 * restarts.
 */
import { decodeBody, type FailureCount, type StoredCall } from "../../storage/checkpoint/checkpoint-body.ts";
import type { Checkpoint } from "../../storage/checkpoint/saver.ts";
import type { OriginalLocation, SubgraphCall } from "../execution/run-scope-types.ts";
import { checkpointIdPrefix, type Snapshot } from "../state/in-memory-snapshot.ts";

export class SubgraphInvocation {
  /** The ID of the parent task. */
  readonly id: string;
  /** The prefix of the subgraph's checkpoint IDs. */
  readonly checkpointPrefix: string;
  readonly stored: StoredCall;
  readonly original: OriginalLocation | undefined;

  /**
   * `from` is the step at which the subgraph received its input, and `first` is that step in the original attempt,
   * which idempotency keys refer to. `failureCountAtStart` is the parent task's failure count when this invocation started.
   */
  constructor(
    call: SubgraphCall,
    checkpointPrefix: string,
    from: number = 0,
    first: number = from,
    failureCountAtStart: FailureCount = call.failureCount,
  ) {
    const { caller, plan, failureCount, ns, originalNs = ns } = call;
    this.id = caller;
    this.checkpointPrefix = checkpointPrefix;
    this.stored =
      failureCountAtStart === 0
        ? [plan.name, failureCount, from, first]
        : [plan.name, failureCount, from, first, failureCountAtStart];
    const isFirst = from === first && originalNs === ns && failureCountAtStart === 0;
    this.original = isFirst
      ? undefined
      : { ns: originalNs, stepOffset: from - first, failureCount: failureCountAtStart };
  }
}

/**
 * A subgraph without checkpoints restarts when it is resumed. A fixed prefix gives its tasks the same IDs in every run.
 */
const ephemeralPrefix = "unkept";

export function firstInvocation(call: SubgraphCall, persists: boolean): SubgraphInvocation {
  return new SubgraphInvocation(call, persists ? call.checkpointPrefix : ephemeralPrefix);
}

/** An earlier invocation in the same namespace, and how far it got. */
export interface PreviousInvocation {
  readonly caller: string | undefined;
  readonly stored: StoredCall;
  readonly at: Pick<Snapshot, "checkpointId" | "step" | "next" | "sends" | "deferred">;
}

/**
 * Reads the invocation that wrote `checkpoint`. The first storage format did not record it, so the same graph and step
 * 0 are assumed. That format also had no failure count, and the parent's first failure may have preceded the subgraph.
 */
export function readPreviousInvocation(
  checkpoint: Checkpoint,
  { plan, failureCount }: SubgraphCall,
): PreviousInvocation {
  const before = typeof failureCount === "number" ? Math.min(failureCount, 1) : 0;
  const { caller, call = [plan.name, before, 0, 0], next, sends, deferred = [] } = decodeBody(checkpoint);
  const { checkpointId, step } = checkpoint;
  return { caller, stored: call, at: { checkpointId, step, next, sends, deferred } };
}

/**
 * When the parent task is retried, an unfinished subgraph resumes from its checkpoint and a completed one restarts.
 * Restarted tasks keep their idempotency keys, because their side effects are the same work. The checkpoint ID prefix
 * also stays the same, whichever run continues.
 */
export function nextInvocation(
  call: SubgraphCall,
  previous: PreviousInvocation,
): { readonly resumes: boolean; readonly invocation: SubgraphInvocation } {
  const [graph, tried, from, first, failureCountAtStart = 0] = previous.stored;
  const { checkpointId, step, next, sends, deferred } = previous.at;
  const scheduled = [...next, ...sends.map(({ node }) => node), ...deferred];
  const isRetry = call.failureCount !== tried;
  // Unnamed graphs share a default name, so their scheduled nodes are compared too.
  const { name, nodes, migrate } = call.plan;
  const isDifferentGraph = graph !== name || (isRetry && !migrate && scheduled.some((node) => !nodes.has(node)));
  if (previous.caller !== call.caller || isDifferentGraph) {
    return { resumes: false, invocation: new SubgraphInvocation(call, call.scope.runId, step + 1) };
  }
  const checkpointPrefix = checkpointIdPrefix(checkpointId);
  if (scheduled.length === 0 && isRetry)
    return { resumes: false, invocation: new SubgraphInvocation(call, checkpointPrefix, step + 1, first) };
  return {
    resumes: true,
    invocation: new SubgraphInvocation(call, checkpointPrefix, from, first, failureCountAtStart),
  };
}

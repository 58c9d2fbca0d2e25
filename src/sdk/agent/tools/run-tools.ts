/** Loads the tools of an agent whose `tools` option is a function, once for each execution of a run. */
import type { TaskContext } from "../../../engine/calls/task-context.ts";
import { currentContextOrNone, type NodeContext } from "../../../engine/graph/nodes/node-context.ts";
import { withRetry } from "../../../engine/policy/retry.ts";
import type { CancellationScope } from "../../../engine/scope/cancellation-scope.ts";
import type { TaskAttempt } from "../../../engine/scope/task-attempt.ts";

/** What a function that returns a run's tools gets. */
export interface RunToolsContext<Context = NodeContext["context"]>
  extends Pick<NodeContext, "runId" | "threadId" | "user" | "tenant" | "store" | "residency" | "checkRegion"> {
  readonly context: Context;
  /** Aborts when the tools are no longer needed, because the run has ended, paused or left this worker. Close your clients then. */
  readonly signal: AbortSignal;
}

/**
 * Returns the tools of one run. It is called again after a pause or a crash, and its result is never stored. A transient error is
 * retried twice, and then fails the run.
 */
export type RunTools<Tools, Context = NodeContext["context"]> = (
  context: RunToolsContext<Context>,
) => Tools | PromiseLike<Tools>;

/** The signal of the tools that each node is loading. */
const loadingSignals: WeakMap<TaskAttempt, AbortSignal> = new WeakMap();

/** Returns a function that gives all nodes of one execution of the agent the same tools. A failure is not remembered. */
export function shareRunTools<Given, Tools>(
  load: RunTools<Given>,
  read: (given: Given) => Tools,
): (node: NodeContext) => Promise<Tools> {
  const loaded: WeakMap<CancellationScope, Map<string, Promise<Tools>>> = new WeakMap();
  return (node) => {
    const { cancellation } = (node as TaskContext).taskAttempt.options.scope;
    const byNamespace = loaded.get(cancellation) ?? new Map<string, Promise<Tools>>();
    if (byNamespace.has(node.ns)) return byNamespace.get(node.ns)!;
    const { ports, signal, heartbeat, runId, graph } = node;
    const options = { ports, signal, heartbeat, name: "tools", run: { runId, graph } };
    const tools = withRetry([{}], () => loadOnce(async (context) => read(await load(context)), node), options);
    loaded.set(cancellation, byNamespace.set(node.ns, tools));
    tools.catch(() => byNamespace.delete(node.ns));
    return tools;
  };
}

/** Inside a function that returns a run's tools, calls `close` once they are no longer needed. Elsewhere it does nothing. */
export function closeWithRunTools(close: () => void): void {
  const attempt = (currentContextOrNone() as TaskContext | undefined)?.taskAttempt;
  const signal = attempt && loadingSignals.get(attempt);
  if (signal?.aborted) close();
  else signal?.addEventListener("abort", close, { once: true });
}

async function loadOnce<Tools>(load: (context: RunToolsContext) => Promise<Tools>, node: NodeContext): Promise<Tools> {
  const { taskAttempt, runId, threadId, user, tenant, store, residency, checkRegion, context } = node as TaskContext;
  // Unlike the node's signal, that of a child scope also aborts when the run succeeds or pauses.
  const lifetime = taskAttempt.options.scope.cancellation.createChild();
  const { signal } = lifetime;
  const nodeSignal = node.signal;
  const stop = () => lifetime.stop(nodeSignal.reason);
  nodeSignal.addEventListener("abort", stop, { once: true });
  loadingSignals.set(taskAttempt, signal);
  try {
    const loading = load({ runId, threadId, user, tenant, store, residency, checkRegion, context, signal });
    return await lifetime.race({ reject: undefined }, loading);
  } catch (thrown) {
    lifetime.stop(thrown);
    lifetime.release();
    throw thrown;
  } finally {
    nodeSignal.removeEventListener("abort", stop);
  }
}

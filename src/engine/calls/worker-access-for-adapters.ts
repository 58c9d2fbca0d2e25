/** Exposes the executing worker to adapters that run another engine inside a node. Not meant for application nodes. */

import type { ResidencyRule } from "../../run/run-record.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import type { Plan } from "../graph/execution-plan.ts";
import type { NodeContext } from "../graph/nodes/node-context.ts";

export interface WorkerAccess {
  readonly saver: Saver;
  /** Whether the worker is draining, in which case the node should finish so that another worker can continue. */
  readonly draining: () => boolean;
  readonly residency: ResidencyRule | undefined;
  /** The run's position in its thread's admission order. */
  readonly ticket: number;
  /** Every graph that the worker serves, by name. Undefined with only a checkpointer. */
  readonly plans: ReadonlyMap<string, Plan> | undefined;
}

/**
 * Returns `undefined` for runs without a checkpointer. Looks up a property by name, because a graph module may load
 * another copy of this package.
 */
export function getWorkerAccess(context: NodeContext): WorkerAccess | undefined {
  return (context as { readonly host?: WorkerAccess }).host;
}

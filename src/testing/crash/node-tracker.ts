/** Tracks running nodes, so that a scenario can wait for those of a crashed process before starting the next. */
import type { Plan, PlanNode } from "../../engine/graph/execution-plan.ts";
import type { Timers } from "../../ports.ts";

/** How long to wait for the nodes of a crashed process to finish. */
const graceMs = 2_000;

export class NodeTracker {
  readonly #running: Set<Promise<unknown>> = new Set();

  instrument(plan: Plan): Plan {
    return { ...plan, nodes: new Map([...plan.nodes].map(([name, node]) => [name, this.#instrumentNode(node)])) };
  }

  /** Resolves when no node is running, or when the grace period ends. */
  async waitUntilIdle(timers: Timers): Promise<void> {
    let cancel = () => {};
    const timeout = new Promise<true>((resolve) => {
      cancel = timers.after(graceMs, () => resolve(true));
    });
    while (this.#running.size > 0) {
      if (await Promise.race([Promise.allSettled([...this.#running]).then(() => false), timeout])) break;
    }
    cancel();
  }

  #instrumentNode(node: PlanNode): PlanNode {
    const { subgraph } = node;
    const run: PlanNode["run"] = (state, context) => this.#track(node.run(state, context));
    if (!subgraph) return { ...node, run };
    return { ...node, run, subgraph: { ...subgraph, plan: this.instrument(subgraph.plan) } };
  }

  #track(returned: unknown): unknown {
    if (!(returned instanceof Promise)) return returned;
    const settled = returned.then(
      () => void this.#running.delete(settled),
      () => void this.#running.delete(settled),
    );
    this.#running.add(settled);
    return returned;
  }
}

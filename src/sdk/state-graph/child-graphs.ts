/** Decides which compiled graph executes each descendant of a root graph that runs without a cluster. */

import type { Plan } from "../../engine/graph/execution-plan.ts";
import { AgentmaticError, invalid } from "../../errors.ts";
import { baseVersion, graphRefOf } from "../../run/versions/graph-version.ts";
import type { GraphRef } from "../../run/worker-protocol-types.ts";
import type { StartEntry } from "../../storage/waits/children/child-log-entries.ts";
import { emitWarning } from "../../util/optional-runtime-apis.ts";
import {
  compileOffsetOf,
  type FoundPlan,
  findLatestPlan,
  findPassedPlan,
  isRegistered,
} from "./compiled-graph-registry.ts";

/** What this process knows about one version of a child graph. */
interface ChildGraph {
  /** The graph that a node has passed. */
  passed?: Plan;
  compileOffset?: number | undefined;
}

export class ChildGraphs {
  readonly #root: Plan;
  readonly #graphs: Map<string, ChildGraph> = new Map();
  /** The latest stored compile offset of each name. */
  readonly #offsetsByName: Map<string, number> = new Map();
  readonly #warnings: Set<string> = new Set();

  constructor(root: Plan) {
    this.#root = root;
  }

  /**
   * Notes a graph that a node has passed, and returns its compile offset. Throws `InvalidArgument` for a second graph with the
   * same name and version, whose children would run the wrong closure.
   */
  onPassed(plan: Plan): number | undefined {
    const key = keyOf(plan.name, graphRefOf(plan).version);
    const { passed, compileOffset } = this.#graphs.get(key) ?? {};
    if (passed && passed.nodes !== plan.nodes)
      throw invalid(
        "graph",
        `two different graphs are named "${plan.name}". Compile a child once, outside the node, and pass what varies as its input or context`,
      );
    // `checkCrashes` runs an unregistered copy of the root graph, with other nodes.
    if (plan.name === this.#root.name && plan.nodes !== this.#root.nodes && isRegistered(this.#root))
      this.#warnOfSharedName(plan.name, "a child of that name runs the parent's own code");
    const graph = { passed: plan, compileOffset: passed ? compileOffset : compileOffsetOf(plan, this.#root) };
    this.#graphs.set(key, graph);
    return graph.compileOffset;
  }

  /** Notes a stored call, which an earlier process may have made. */
  onStored({ graph, version, compileOffset }: StartEntry): void {
    if (version === undefined) return;
    if (compileOffset !== undefined) this.#offsetsByName.set(graph, compileOffset);
    const key = keyOf(graph, version);
    const known = this.#graphs.get(key);
    if (!known) this.#graphs.set(key, { compileOffset });
    else if (!known.passed) known.compileOffset ??= compileOffset;
  }

  has({ name, version }: GraphRef): boolean {
    return name === this.#root.name || this.#graphs.has(keyOf(name, version));
  }

  /** A call by name has no version. Throws `FailedPrecondition` if no graph has the name. */
  find(name: string, version = ""): Plan {
    if (name === this.#root.name) return this.#root;
    const known = this.#graphs.get(keyOf(name, version));
    if (known?.passed) return known.passed;
    const graph = { name, version: baseVersion(version) };
    const found = known
      ? findPassedPlan(graph, this.#root, known.compileOffset)
      : (this.#findAfterDeploy(graph) ?? findLatestPlan(name, this.#root));
    if (!found) {
      // The supervisor keeps trying to recover such a child, so no caller may see the error.
      if (version)
        this.#warn(
          `a child cannot continue until a graph named "${name}" is compiled in this process. Compile it at startup, outside any node.`,
        );
      const text = `graph: no graph named "${name}" has been compiled in this process. Import its module, or pass the graph itself.`;
      throw new AgentmaticError("FailedPrecondition", text, { details: { field: "graph" } });
    }
    if (found.isAmbiguous)
      this.#warnOfSharedName(name, "its child was chosen by the order in which they were compiled");
    return found.plan;
  }

  /** A child that is admitted or answered after a deploy has a newer version than its stored call. */
  #findAfterDeploy(graph: GraphRef): FoundPlan | undefined {
    const offset = this.#offsetsByName.get(graph.name);
    return graph.version && offset !== undefined ? findPassedPlan(graph, this.#root, offset) : undefined;
  }

  #warnOfSharedName(name: string, consequence: string): void {
    this.#warn(
      `several graphs are named "${name}" in this process, and ${consequence}. Give each one a name of its own, or compile it once and pass what varies as its input or context.`,
    );
  }

  #warn(problem: string): void {
    const text = `graph "${this.#root.name}": ${problem}`;
    if (!this.#warnings.has(text)) emitWarning(text);
    this.#warnings.add(text);
  }
}

function keyOf(name: string, version: string): string {
  return `${name}\n${version}`;
}

/** The graph of an agent that is connected without a version, and so outlives the deploys of its workers. */

import { isCommand } from "../../engine/graph/command.ts";
import type { Plan } from "../../engine/graph/execution-plan.ts";
import { isObject } from "../../run/request/field-validators.ts";
import type { Runner } from "../../run/runner-interface.ts";
import { deployedVersion } from "../../run/versions/graph-version.ts";
import { overrideMethods } from "../../util/override-methods.ts";
import type { ClusterBinding } from "../state-graph/binding-types.ts";
import { CompiledGraph } from "../state-graph/compiled-graph.ts";
import type { CompiledGraphOptions } from "../state-graph/graph-binding.ts";
import type { AgentChannels } from "./react-agent.ts";

type Graph = CompiledGraph<AgentChannels>;

/**
 * The coordinator chooses the version of each run, because only it knows which workers are alive. The plan is read again
 * before each use, because a deploy can add nodes and channels, or change the residency rule.
 */
export class DeployFollowingGraph extends CompiledGraph<AgentChannels> {
  declare plan: Plan;
  readonly #readPlan: () => Promise<Plan>;
  #refreshing: Promise<void> | undefined;

  constructor(plan: Plan, readPlan: () => Promise<Plan>, options: CompiledGraphOptions & { cluster: ClusterBinding }) {
    super({ ...plan, followsDeploys: true }, { ...options, cluster: withoutVersions(options.cluster) });
    this.#readPlan = readPlan;
  }

  override async start(...[input, config, ...rest]: Parameters<Graph["start"]>): ReturnType<Graph["start"]> {
    // The caller may reuse its arguments as soon as this method awaits.
    const copies = [copyInput(input), { ...config }] as const;
    await this.#refresh();
    return await super.start(...copies, ...rest);
  }

  override async signal(...args: Parameters<Graph["signal"]>): ReturnType<Graph["signal"]> {
    await this.#refresh();
    return await super.signal(...args);
  }

  override async getState(...args: Parameters<Graph["getState"]>): ReturnType<Graph["getState"]> {
    // Every chat request reads the state, so it is read again only if the plan has just changed.
    const before = shapeOf(this.plan);
    const [state] = await Promise.all([super.getState(...args), this.#refresh()]);
    return shapeOf(this.plan) === before ? state : await super.getState(...args);
  }

  override async *getStateHistory(...args: Parameters<Graph["getStateHistory"]>): ReturnType<Graph["getStateHistory"]> {
    await this.#refresh();
    yield* super.getStateHistory(...args);
  }

  override async updateState(...args: Parameters<Graph["updateState"]>): ReturnType<Graph["updateState"]> {
    await this.#refresh();
    return await super.updateState(...args);
  }

  override async branch(...args: Parameters<Graph["branch"]>): ReturnType<Graph["branch"]> {
    await this.#refresh();
    return await super.branch(...args);
  }

  /** Concurrent calls share one read, which also keeps them in order. */
  #refresh(): Promise<void> {
    this.#refreshing ??= this.#readPlan()
      // The call itself reports a failing store, and says whether it can be retried.
      .catch(() => this.plan)
      .then((plan) => {
        this.plan = { ...plan, followsDeploys: true };
        this.#refreshing = undefined;
      });
    return this.#refreshing;
  }
}

/** Removes the version from every request, including those of `chatHandler`. */
function withoutVersions(cluster: ClusterBinding): ClusterBinding {
  const runner: ClusterBinding["runner"] = ({ saver, graph: { name } }) => {
    const graph = { name, version: deployedVersion };
    const inner = cluster.runner({ saver, graph });
    const start: Runner["start"] = (request, ...rest) => inner.start({ ...request, graph }, ...rest);
    return overrideMethods(inner, { start });
  };
  return overrideMethods(cluster, { runner });
}

function copyInput<Input>(input: Input): Input {
  if (!isObject(input) || isCommand(input)) return input;
  return Array.isArray(input.messages) ? { ...input, messages: [...input.messages] } : { ...input };
}

function shapeOf({ nodes, channels }: Plan): string {
  return JSON.stringify([[...nodes.keys()], [...channels.keys()]]);
}

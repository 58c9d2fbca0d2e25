/** Changes the graph catalog from outside a worker, such as in a deployment pipeline. */

import { registerBeforeDeployment } from "../../src/cluster/worker/register-graphs-in-catalog.ts";
import { AgentmaticError, checkNames, invalid } from "../../src/errors.ts";
import { systemPorts } from "../../src/ports.ts";
import { graphRefOf } from "../../src/run/versions/graph-version.ts";
import { retireVersions } from "../../src/run/versions/graph-version-catalog.ts";
import type { GraphRef } from "../../src/run/worker-protocol-types.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { collectPlans, type Graphs } from "../host/config/exported-graphs.ts";

/**
 * Records graph versions before their workers start, and reinstates retired ones. Coordinators then accept their runs,
 * apply their residency rules, and keep the runs queued until a worker serves them.
 *
 * @throws `InvalidArgument` if there is no graph, or two share a name.
 * @example
 * ```ts
 * await registerGraphs(saver, [agent]);
 * ```
 */
export async function registerGraphs(saver: Saver, graphs: Graphs): Promise<GraphRef[]> {
  const plans = collectPlans(graphs);
  for (const store of saver.zones?.values() ?? [saver]) {
    for (const plan of plans) await registerBeforeDeployment(store, systemPorts.ids, plan);
  }
  return plans.map(graphRefOf);
}

/**
 * Retires one version of a graph, or all its recorded versions, and returns them. Within five seconds, coordinators
 * reject new runs of a retired version with `FailedPrecondition`. Accepted runs continue, and can be resumed and retried.
 *
 * @throws `NotFound` if the store has no such graph or version.
 * @example
 * ```ts
 * await retireGraph(saver, "shop", { version: "1" });
 * ```
 */
export async function retireGraph(
  saver: Saver,
  name: string,
  options: { readonly version?: string | undefined } = {},
): Promise<GraphRef[]> {
  if (typeof name !== "string" || name === "") throw invalid("name", "must be the name of a graph");
  if (typeof options !== "object" || options === null)
    throw invalid("options", 'must be an object, such as { version: "1" }');
  checkNames("", options, { version: true });
  const retired = new Set<string>();
  for (const store of saver.zones?.values() ?? [saver]) {
    for (const version of await retireVersions(store, systemPorts.ids, name, options.version)) retired.add(version);
  }
  if (retired.size > 0) return [...retired].map((version) => ({ name, version }));
  const what = options.version === undefined ? `"${name}"` : `Version ${options.version} of "${name}"`;
  throw new AgentmaticError(
    "NotFound",
    `${what} is not in the store. List the versions with "agentmatic graphs versions".`,
  );
}

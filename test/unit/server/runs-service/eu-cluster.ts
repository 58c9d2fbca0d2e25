/** A worker, a store and a runs service in eu-west-1, all in this process. */
import { CoordinatorCore } from "../../../../src/cluster/coordinator/coordinator-core.ts";
import { Worker } from "../../../../src/cluster/worker/worker.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { filterRunsByRegion } from "../../../../src/run/residency/cross-zone/filter-runs-by-region.ts";
import type { Dialer } from "../../../../src/run/worker-protocol-types.ts";
import { RunsService, type RunsServiceOptions } from "../../../../src/server/runs-service/runs-service.ts";

export const residency = { regions: ["eu"] };

function writeOnce(current: string, next: string): string {
  if (current !== "") throw Object.assign(new Error(`already set to ${current}`), { current });
  return next;
}

/** `outsiders` are a coordinator and a caller in another region. */
export async function startCluster(
  stack: AsyncDisposableStack,
  { storeRegion = "eu-west-1", ...options }: RunsServiceOptions & { storeRegion?: string } = {},
) {
  const saver = Object.assign(new MemorySaver({ region: storeRegion }), { shared: true });
  const graph = new StateGraph({ text: Annotation<string>({ reducer: writeOnce, default: () => "" }) })
    .addNode("work", () => ({}))
    .addEdge(START, "work");
  const graphs = [graph.plan({ name: "g" }), graph.plan({ name: "eu-only", residency })];
  const worker = new Worker({ graphs, saver, ports: systemPorts, region: "eu-west-1" });
  await worker.start();
  stack.defer(() => worker.drain(0));
  const dialer: Dialer = {
    dial: () => ({
      describe: () => worker.endpoint.describe(),
      link: (outbound, signal) => worker.endpoint.link(outbound, signal),
      execute: (run, signal) => worker.endpoint.execute(run, signal),
      close: async () => {},
    }),
  };
  const serve = (region: string) => {
    const coordinator = stack.use(new CoordinatorCore({ saver, dialer, workers: ["a"], region, ports: systemPorts }));
    const service = new RunsService(coordinator, options);
    stack.defer(() => service.close());
    return { runs: service.api, enforcer: coordinator.enforcer };
  };
  const { runs, enforcer } = serve("eu-west-1");
  return {
    saver,
    runs,
    enforcer,
    outsiders: [serve("us-east-1").runs, filterRunsByRegion(runs, "us-east-1", enforcer)],
  };
}

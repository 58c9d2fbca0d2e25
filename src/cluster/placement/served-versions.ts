/** Which versions of a graph the workers serve. */
import type { Replacement } from "../../run/worker-protocol-types.ts";
import type { Placeable, WorkerView } from "./placement-input-types.ts";
import { unplaceableError } from "./worker-filters.ts";

export function acceptsRuns({ healthy, draining }: WorkerView): boolean {
  return healthy && !draining;
}

/** The versions of a graph on these workers, the most widely served first. */
export function servedVersions(workers: readonly WorkerView[], graphName: string): readonly string[] {
  const counts = new Map<string, number>();
  for (const { info } of workers) {
    for (const { name, version } of info.graphs) {
      if (name === graphName) counts.set(version, (counts.get(version) ?? 0) + 1);
    }
  }
  return [...counts]
    .sort(([a, countA], [b, countB]) => countB - countA || (a < b ? 1 : -1))
    .map(([version]) => version);
}

/** The versions of the run's graph on workers that accept runs and satisfy its zone and residency rule. */
export function availableVersions(workers: readonly WorkerView[], run: Placeable): readonly string[] {
  const { name } = run.graph;
  const accepting = workers.filter(acceptsRuns);
  return servedVersions(accepting, name).filter(
    (version) => !unplaceableError(accepting, { ...run, graph: { name, version } }),
  );
}

/** Where other workers could continue this worker's runs without a change of version. */
export function replacementsFor({ info: own }: WorkerView, workers: readonly WorkerView[]): readonly Replacement[] {
  const others = workers
    .filter(acceptsRuns)
    .map(({ info }) => info)
    .filter(({ workerId, store }) => workerId !== own.workerId && store.id === own.store.id);
  return own.graphs.flatMap(({ name, version }) => {
    const same = others.filter(({ graphs }) =>
      graphs.some((graph) => graph.name === name && graph.version === version),
    );
    return [...new Set(same.map(({ region }) => region))].map((region) => ({ graph: name, region }));
  });
}

/** Chooses the graph version for a request that names none. */

import { AgentmaticError } from "../../../errors.ts";
import { zoneOf } from "../../../run/ids.ts";
import { currentGraph } from "../../../run/run-record.ts";
import { servesVersion } from "../../../run/versions/graph-version.ts";
import {
  defaultEntry,
  type GraphCatalog,
  indexOfVersion,
  isRetired,
} from "../../../run/versions/graph-version-catalog.ts";
import type { GraphRef } from "../../../run/worker-protocol-types.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { readWriter } from "../../../storage/waits/thread-runs/read-writer.ts";
import type { WorkerView } from "../../placement/placement-input-types.ts";
import { acceptsRuns, servedVersions } from "../../placement/served-versions.ts";

/** What a coordinator knows about deployed versions. */
interface VersionSource {
  readonly saver: Saver;
  workers(): readonly WorkerView[];
  catalog(graphName: string, threadId: string): Promise<GraphCatalog>;
}

const maxPendingRuns = 100;

/**
 * A new thread gets the version that most available workers serve. An existing thread keeps its version while that is
 * available, and otherwise gets a newer one. It gets an older one only when no worker of its own is known any more.
 * If all workers of the graph are unreachable, the run gets the version they served and waits for them. New work
 * gets a retired version only if there is no other, and admission then rejects it.
 *
 * @param continues The version of the run that this one resumes or retries.
 * @throws `FailedPrecondition` if the graph was never served, or `Unavailable` if no worker has been reached yet either.
 */
export async function resolveGraphVersion(
  coordinator: VersionSource,
  name: string,
  threadId: string,
  continues?: string,
): Promise<GraphRef> {
  const workers = preferZone(coordinator.workers(), name, zoneOf(threadId));
  const served = servedVersions(workers, name);
  const catalog = await coordinator.catalog(name, threadId).catch((thrown) => {
    if (served.length === 1) return [];
    throw thrown;
  });
  const isUsable = (version: string) => continues !== undefined || !isRetired(catalog, version);
  const known = served.filter(isUsable);
  // Outside a deploy there is nothing to choose, and no reason to read the thread.
  if (known.length === 1) return { name, version: known[0]! };

  const available = servedVersions(workers.filter(acceptsRuns), name).filter(isUsable);
  const defaultVersion = available[0] ?? defaultEntry(catalog)?.version ?? known[0];
  if (defaultVersion === undefined) throw unknownGraph(workers, name);
  const previous = continues ?? (await threadVersion(coordinator.saver, name, threadId));
  if (previous === undefined) return { name, version: defaultVersion };

  const servesPrevious = (version: string) => servesVersion(version, previous);
  const isNewer = (version: string) => indexOfVersion(catalog, version) > indexOfVersion(catalog, previous);
  return {
    name,
    version:
      available.find(servesPrevious) ??
      [...available, defaultVersion].find(isNewer) ??
      known.find(servesPrevious) ??
      defaultVersion,
  };
}

/** Returns the graph's version if the workers serve just one, so that no run has to be read to choose it. */
export function onlyServedVersion(coordinator: VersionSource, name: string): string | undefined {
  const served = servedVersions(coordinator.workers(), name);
  return served.length === 1 ? served[0] : undefined;
}

/** Zones are deployed separately. If the zone does not serve the graph, admission reports that. */
function preferZone(workers: readonly WorkerView[], name: string, zone: string): readonly WorkerView[] {
  const inZone = workers.filter(
    ({ info }) => info.store.zone === zone && info.graphs.some((graph) => graph.name === name),
  );
  return inZone.length > 0 ? inZone : workers;
}

/** The version that will have written the thread when a new run gets its turn. */
async function threadVersion(saver: Saver, name: string, threadId: string): Promise<string | undefined> {
  const pending = await saver.listRuns({
    threadId,
    statuses: ["queued", "running"],
    limit: maxPendingRuns,
    omitInput: true,
  });
  let last = pending.toSorted((a, b) => a.ticket - b.ticket).at(-1);
  if (!last) {
    const head = await saver.head(threadId);
    last = await readWriter(saver, threadId, head?.runId);
  }
  return last?.spec.graph.name === name ? currentGraph(last).version : undefined;
}

function unknownGraph(workers: readonly WorkerView[], name: string): AgentmaticError {
  if (workers.length === 0)
    return new AgentmaticError(
      "Unavailable",
      "No worker is connected yet. Check that a worker is running, then retry.",
      { retryAfterMs: 1_000 },
    );
  const served = new Set(workers.flatMap(({ info }) => info.graphs.map((graph) => graph.name)));
  const message = `no worker serves "${name}"; served: ${[...served].join(", ") || "none"}`;
  return new AgentmaticError("FailedPrecondition", message, { details: { field: "graph" } });
}

/** Finds the version on which a run can continue when no worker serves its own. Reads the store, and never writes it. */

import { AgentmaticError } from "../../../errors.ts";
import type { Clock, Timers } from "../../../ports.ts";
import { zoneOf } from "../../../run/ids.ts";
import type { ResidencyEnforcer } from "../../../run/residency/residency-enforcer.ts";
import type { RunRecord, RunSpec } from "../../../run/run-record.ts";
import { withInput } from "../../../run/store/run-store-interface.ts";
import { servesVersion } from "../../../run/versions/graph-version.ts";
import {
  type CatalogEntry,
  emptyIfUnreadable,
  findEquivalentEntry,
  type GraphCatalog,
  indexOfVersion,
  isRetired,
  readCatalog,
} from "../../../run/versions/graph-version-catalog.ts";
import {
  obstacleToAutomaticMove,
  obstacleToForcedMove,
  startPosition,
} from "../../../run/versions/run-version-compatibility.ts";
import type { GraphRef, WorkerInfo } from "../../../run/worker-protocol-types.ts";
import { readRunPosition } from "../../../storage/checkpoint/read/read-run-position.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { orTimeout } from "../../../util/stream-keepalive.ts";
import type { Placeable, WorkerView } from "../../placement/placement-input-types.ts";
import { availableVersions, servedVersions } from "../../placement/served-versions.ts";

export type MovePlan = { readonly to: string } | { readonly obstacle: string };

export interface FallbackVersionPlannerOptions {
  readonly saver: Saver;
  readonly clock: Clock;
  readonly enforcer: Pick<ResidencyEnforcer, "checkRunReader">;
  readonly workers: () => readonly WorkerView[];
}

const catalogTtlMs = 5_000;
const maxCatalogWaitMs = 250;
const maxCacheEntries = 1_000;

export class FallbackVersionPlanner {
  readonly #options: FallbackVersionPlannerOptions;
  readonly #catalogs: Map<string, { readonly catalog: Promise<GraphCatalog>; readonly expiresMs: number }> = new Map();
  /** Versions known to have been deployed. The catalog lacks those that only release 0.1 has served. */
  readonly #deployed: Set<string> = new Set();

  constructor(options: FallbackVersionPlannerOptions) {
    this.#options = options;
  }

  workerUp({ graphs }: WorkerInfo): void {
    this.#catalogs.clear();
    for (const graph of graphs) this.#noteDeployed(graph);
  }

  /** The graph's catalog in the store that holds the thread. Concurrent calls share one read. */
  catalog(graphName: string, threadId: string): Promise<GraphCatalog> {
    const { saver, clock } = this.#options;
    const zone = zoneOf(threadId);
    const key = catalogKey(graphName, threadId);
    const nowMs = clock.monotonicMs();
    const cached = this.#catalogs.get(key);
    if (cached && nowMs < cached.expiresMs) return cached.catalog;
    const store = saver.zones ? saver.zones.get(zone) : saver;
    const catalog = store ? readCatalog(store, graphName).catch(emptyIfUnreadable) : Promise.resolve([]);
    catalog.catch(() => this.#catalogs.delete(key));
    if (this.#catalogs.size >= maxCacheEntries) this.#catalogs.clear();
    this.#catalogs.set(key, { catalog, expiresMs: nowMs + catalogTtlMs });
    return catalog;
  }

  /**
   * Returns a planner for one admission that reads `saver`, and does without the graph's catalog if this store is slow to return
   * it. The limit counts from the start of the read, so the admissions that share it do not each wait.
   */
  async withStore(saver: Saver, graphName: string, threadId: string, timers: Timers): Promise<FallbackVersionPlanner> {
    const reading = this.catalog(graphName, threadId);
    const key = catalogKey(graphName, threadId);
    const waitMs =
      this.#catalogs.get(key)!.expiresMs - catalogTtlMs + maxCatalogWaitMs - this.#options.clock.monotonicMs();
    const catalog = (await orTimeout(reading, timers, Math.max(0, waitMs)).catch(() => undefined)) ?? [];
    const copy = new FallbackVersionPlanner({ ...this.#options, saver });
    copy.#catalogs.set(key, { catalog: Promise.resolve(catalog), expiresMs: Number.POSITIVE_INFINITY });
    return copy;
  }

  async catalogEntry({ name, version }: GraphRef, threadId: string): Promise<CatalogEntry | undefined> {
    const catalog = await this.catalog(name, threadId);
    return catalog[indexOfVersion(catalog, version)];
  }

  /** Throws `FailedPrecondition` for new work on a retired version. Work that was accepted before may continue. */
  async checkNotRetired({ runId, threadId, kind, graph }: RunSpec): Promise<void> {
    // If the store is failing, admission reports that, with advice on how to retry.
    const catalog = await this.catalog(graph.name, threadId).catch(() => []);
    if (kind !== "input" || !isRetired(catalog, graph.version) || (await this.#options.saver.getRun(runId))) return;
    const text = `Version ${graph.version} of "${graph.name}" is retired. Use another version, or reinstate it with "agentmatic graphs register".`;
    throw new AgentmaticError("FailedPrecondition", text, { details: { field: "graph", reason: "retired" } });
  }

  /** The other versions that could take the run now. Empty while its own version is available. */
  alternatives(run: Placeable): readonly string[] {
    const versions = availableVersions(this.#options.workers(), run);
    return versions.some((version) => servesVersion(version, run.graph.version)) ? [] : versions;
  }

  /**
   * For a new run whose version no known worker serves: the version's catalog entry if the run should still be accepted,
   * because the version awaits its deployment, all of the graph's workers are down, or the run can move.
   */
  async admissible(run: Placeable): Promise<CatalogEntry | undefined> {
    const { name, version: from } = run.graph;
    const catalog = await this.catalog(name, run.threadId);
    const isPoolUnreachable = servedVersions(this.#options.workers(), name).length === 0;
    const canMoveTo = (to: string) => !obstacleToAutomaticMove({ catalog, from, to, position: startPosition });
    const entry = findEquivalentEntry(catalog, from);
    return entry?.pending || isPoolUnreachable || this.alternatives(run).some(canMoveTo) ? entry : undefined;
  }

  /**
   * Picks the newest of `versions` that can continue the run. Throws `ResidencyViolation` if this process may not read its
   * checkpoint.
   */
  async plan(
    record: RunRecord,
    graph: GraphRef,
    versions: readonly string[],
    mode: "automatic" | "forced",
  ): Promise<MovePlan> {
    const { name, version: from } = graph;
    const catalog = await this.catalog(name, record.spec.threadId);
    if (record.state.claimSeq !== null) this.#noteDeployed(graph);
    const entry = findEquivalentEntry(catalog, from);
    if (mode === "automatic" && (!entry || entry.pending) && !this.#deployed.has(versionKey(graph))) {
      // The application was probably deployed before its workers, and its runs must not execute older code.
      return { obstacle: "The run's version has not been deployed to any worker yet." };
    }
    await this.#options.enforcer.checkRunReader(record.spec);
    const run = await withInput(this.#options.saver, record);
    if (!run) return { obstacle: "The run has been deleted." };
    const position = await readRunPosition(this.#options.saver, run, entry);
    const findObstacle = mode === "forced" ? obstacleToForcedMove : obstacleToAutomaticMove;
    const obstacles: string[] = [];
    for (const to of [...versions].sort((a, b) => indexOfVersion(catalog, b) - indexOfVersion(catalog, a))) {
      const obstacle = findObstacle({ catalog, from, to, position });
      if (obstacle === undefined) return { to };
      obstacles.push(`The run cannot move to version ${to}: ${obstacle}.`);
    }
    return { obstacle: obstacles.join(" ") };
  }

  #noteDeployed(graph: GraphRef): void {
    if (this.#deployed.size >= maxCacheEntries) this.#deployed.clear();
    this.#deployed.add(versionKey(graph));
  }
}

function catalogKey(graphName: string, threadId: string): string {
  return JSON.stringify([zoneOf(threadId), graphName]);
}

export function versionKey({ name, version }: GraphRef): string {
  return JSON.stringify([name, version]);
}

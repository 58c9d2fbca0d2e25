/** How a cluster or an app gives a graph its store and runner. The adapters implement these, so `src` need not import them. */
import type { Ports } from "../../ports.ts";
import type { ZoneTable } from "../../run/residency/zones.ts";
import type { ResidencyRule } from "../../run/run-record.ts";
import type { Runner } from "../../run/runner-interface.ts";
import type { GraphRef } from "../../run/worker-protocol-types.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";

/** Connects a graph to a cluster. `ClusterConfig` implements it. */
export interface ClusterBinding {
  /** The region of this process, for graphs that set none. */
  readonly region?: string;
  /** Maps zone names such as `eu` to regions, for graphs that set none. */
  readonly zones?: ZoneTable;
  /** The rule for all runs on the cluster, if it has one. */
  readonly defaultRule?: ResidencyRule | null | undefined;
  runner(options: { readonly saver: Saver; readonly graph: GraphRef }): Runner;
  /** @internal Set if `runner` and its requests accept `deployedVersion`. */
  readonly choosesVersions?: true;
  /** Opens the store for graphs that have no checkpointer of their own. */
  defaultSaver?(): Promise<Saver>;
  /** Called when a graph is compiled, with its checkpointer if it has one. */
  onCompiled?(saver: Saver | undefined): void;
  /** Delays closing, within a limit, until a read for a streamed response has settled. */
  keepOpen?(read: Promise<unknown>): void;
  /** @internal Aborts when the cluster closes. Callers that are following a wait then get its reason. */
  readonly closed?: AbortSignal | undefined;
}

/** What `createApp` gives to one of its definitions. */
export interface AppBinding {
  /** The definition's key in `app.graphs`. */
  readonly key: string;
  /** The app's store and coordinator. */
  readonly cluster: ClusterBinding;
  readonly ports: Ports;
  /** False if separate workers execute the runs, so that a caller's functions cannot reach them. */
  readonly isInProcess: boolean;
}

/**
 * What `createApp` can list: a graph, or an object or function that wraps one as `graph`. A wrapper binds its graph and wraps the result again.
 * The copy must keep the same `plan`, because a worker may find both among a module's exports.
 */
export interface AppDefinition {
  /** Returns a copy of the same type whose calls are runs of the app. */
  bindToApp(binding: AppBinding): unknown;
}

/** Resolves the graphs and the store from flags, the environment and the configuration file. */

import type { Env } from "../../adapters/host/config/environment.ts";
import { collectPlans, exportsGraphs, type Graphs } from "../../adapters/host/config/exported-graphs.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { storeSetting } from "../project/configured-store.ts";
import { findDefaultModule, loadGraphs, missingModuleError } from "../project/load-graphs.ts";
import type { Flags } from "../settings/worker-flags.ts";

/** Graphs, or a function that loads them once the env files have been applied. */
export type EmbeddedGraphs = Graphs | (() => Promise<Graphs>);

export interface WorkerSettings {
  readonly graphs: Graphs;
  readonly store: Saver | string;
}

/** Loads the graphs and selects the store. Throws `InvalidArgument` with a one-line message that names the flag. */
export async function resolveGraphsAndStore(
  flags: Flags,
  env: Env,
  folder: string,
  embedded?: EmbeddedGraphs,
): Promise<WorkerSettings> {
  const graphs = await findGraphs(flags, env, folder, embedded);
  if (!graphs) throw missingModuleError("--graphs", folder);
  return { graphs, store: await storeSetting(flags, env, folder) };
}

/** Loads the graphs, or returns undefined if nothing names a module. For a migration, the module may export only a store. */
export async function findGraphs(
  flags: Flags,
  env: Env,
  folder: string,
  embedded?: EmbeddedGraphs,
): Promise<Graphs | undefined> {
  const source = flags.graphs ?? env.AGENTMATIC_GRAPHS ?? embedded ?? findDefaultModule(env, folder);
  if (!source) return undefined;
  if (typeof source === "function") return await source();
  if (typeof source !== "string") return source;
  const graphs = await loadGraphs(source, folder);
  if (flags.migrate && !exportsGraphs(graphs)) return undefined;
  collectPlans(graphs, `--graphs ${source}`);
  return graphs;
}

/** Resolves the graphs and the store from flags, the environment and the configuration file. */

import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { fileURLToPath } from "node:url";
import type { Env } from "../../adapters/host/config/environment.ts";
import { collectPlans, type Graphs } from "../../adapters/host/config/exported-graphs.ts";
import { storeUrlFromEnv } from "../../adapters/host/config/store-url-from-env.ts";
import type { Saver } from "../../src/checkpoint/saver.ts";
import { AgentmaticError } from "../../src/errors.ts";
import { hostGraphs } from "../langgraph-json/host-graphs.ts";
import { isProjectConfig, readProjectConfig } from "../langgraph-json/project-config.ts";
import { createProjectLoader, loadProjectEnv } from "../langgraph-json/project-loader.ts";
import { describeLoadError } from "../loader/describe-load-error.ts";
import { importModule } from "../loader/import-module.ts";
import type { Flags } from "./flags.ts";

/** Graphs, or a function that loads them once the env files have been applied. */
export type EmbeddedGraphs = Graphs | (() => Promise<Graphs>);

export interface WorkerSettings {
  readonly graphs: Graphs;
  readonly store: Saver | string;
}

const configFiles = ["agentmatic.config.ts", "agentmatic.config.js", "agentmatic.config.mjs"];

/** Loads the graphs and selects the store. Throws `InvalidArgument` with a one-line message that names the flag. */
export async function settingsFrom(
  flags: Flags,
  env: Env,
  folder: string,
  embedded?: EmbeddedGraphs,
): Promise<WorkerSettings> {
  const source = flags.graphs ?? env.AGENTMATIC_GRAPHS ?? embedded ?? findDefaultModule(env, folder);
  if (!source) throw missingModuleError("--graphs", folder);
  if (typeof source === "function") return { graphs: await source(), store: await storeSetting(flags, env, folder) };
  if (typeof source !== "string") return { graphs: source, store: await storeSetting(flags, env, folder) };
  const graphs = await loadGraphs(source, folder);
  collectPlans(graphs, `--graphs ${source}`);
  return { graphs, store: await storeSetting(flags, env, folder) };
}

/** Resolves only the store. Throws `InvalidArgument` if none is configured. */
export async function storeSetting(flags: Pick<Flags, "store">, env: Env, folder: string): Promise<Saver | string> {
  const store = await findStore(flags, env, folder);
  if (store) return store;
  const alternatives =
    "AGENTMATIC_STORE, a store in agentmatic.config.ts, DATABASE_URL, PGHOST, AGENTMATIC_SQLITE_PATH";
  throw flagError("--store", `is required unless one of these is set: ${alternatives}`);
}

export async function findStore(
  flags: Pick<Flags, "store">,
  env: Env,
  folder: string,
): Promise<Saver | string | undefined> {
  const config = findFile(folder, configFiles);
  const configured = config === undefined ? undefined : storeOf(await loadGraphs(config, folder));
  return flags.store || env.AGENTMATIC_STORE || configured || storeUrlFromEnv(env);
}

/** Returns the module for commands that are given none. Throws `InvalidArgument` if there is no default. */
export function defaultModule(env: Env, folder: string): string {
  const module = findDefaultModule(env, folder);
  if (module) return module;
  throw missingModuleError("module", folder);
}

export function findDefaultModule(env: Env, folder: string): string | undefined {
  return env.AGENTMATIC_GRAPHS || findFile(folder, [...configFiles, "langgraph.json"]);
}

function missingModuleError(flag: string, folder: string): AgentmaticError {
  return flagError(
    flag,
    `is required unless AGENTMATIC_GRAPHS is set, or ${configFiles[0]} or langgraph.json exists in ${folder}`,
  );
}

function findFile(folder: string, names: readonly string[]): string | undefined {
  return names.map((name) => resolve(folder, name)).find((path) => existsSync(path));
}

/** Finds `store` among a configuration module's exports, in its default export or in its `config` export. */
function storeOf(module: Readonly<Record<string, unknown>>): Saver | string | undefined {
  for (const part of [module, module.default, module.config]) {
    if (typeof part === "object" && part !== null && "store" in part && part.store) return part.store as Saver | string;
  }
  return undefined;
}

/** Imports a module or a package, or the graphs of a langgraph.json. Throws `InvalidArgument` if that fails. */
export async function loadGraphs(name: string, folder: string): Promise<Readonly<Record<string, unknown>>> {
  const path = name.startsWith("file:") ? fileURLToPath(name) : resolve(folder, name);
  if (isProjectConfig(path)) {
    const config = readProjectConfig(path);
    loadProjectEnv(config);
    return { graphs: await hostGraphs(config, createProjectLoader(config)) };
  }
  const isFile = existsSync(path);
  if (!isFile && /^[./]|^file:|\.[cm]?[jt]s$/.test(name))
    throw flagError("--graphs", `${name} was not found (looked for ${path})`);
  try {
    return await (isFile ? importModule(path) : import(name));
  } catch (thrown) {
    throw flagError("--graphs", `${name} cannot be loaded: ${describeLoadError(thrown)}`);
  }
}

function flagError(flag: string, problem: string): AgentmaticError {
  return new AgentmaticError("InvalidArgument", `${flag} ${problem}`, { details: { field: flag } });
}

/** Loads a project's graphs from the module or langgraph.json that a command names, or from the default one. */
import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { fileURLToPath } from "node:url";
import type { Env } from "../../adapters/host/config/environment.ts";
import { markCommandProcess } from "../../adapters/host/config/startup-recovery-switch.ts";
import { AgentmaticError } from "../../src/errors.ts";
import { hostGraphs } from "../langgraph-json/host-graphs.ts";
import { isProjectConfig, readProjectConfig } from "../langgraph-json/project-config.ts";
import { createProjectLoader, loadProjectEnv } from "../langgraph-json/project-loader.ts";
import { describeLoadError } from "../loader/describe-load-error.ts";
import { importModule } from "../loader/import-module.ts";

const configFiles = ["agentmatic.config.ts", "agentmatic.config.js", "agentmatic.config.mjs"];

/** Imports a module or a package, or the graphs of a langgraph.json. Throws `InvalidArgument` if that fails. */
export async function loadGraphs(name: string, folder: string): Promise<Readonly<Record<string, unknown>>> {
  markCommandProcess();
  const path = name.startsWith("file:") ? fileURLToPath(name) : resolve(folder, name);
  if (isProjectConfig(path)) {
    const config = readProjectConfig(path);
    loadProjectEnv(config);
    return { graphs: await hostGraphs(config, createProjectLoader(config)) };
  }
  const isFile = existsSync(path);
  if (!isFile && /^[./]|^file:|\.[cm]?[jt]s$/.test(name))
    throw flagError("--graphs", `${name} was not found (looked for ${path})`, "not-found");
  try {
    return await (isFile ? importModule(path) : import(name));
  } catch (thrown) {
    throw flagError("--graphs", `${name} cannot be loaded: ${describeLoadError(thrown)}`, "load-failed");
  }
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

export function missingModuleError(flag: string, folder: string): AgentmaticError {
  return flagError(
    flag,
    `is required unless AGENTMATIC_GRAPHS is set, or ${configFiles[0]} or langgraph.json exists in ${folder}`,
  );
}

export function findConfigFile(folder: string): string | undefined {
  return findFile(folder, configFiles);
}

function findFile(folder: string, names: readonly string[]): string | undefined {
  return names.map((name) => resolve(folder, name)).find((path) => existsSync(path));
}

export function flagError(flag: string, problem: string, reason?: string): AgentmaticError {
  return new AgentmaticError("InvalidArgument", `${flag} ${problem}`, {
    details: { field: flag, ...(reason ? { reason } : {}) },
  });
}

/** Loads a LangGraph project's environment and modules from disk. */

import { existsSync } from "node:fs";
import { extname, isAbsolute } from "node:path";
import { pathToFileURL } from "node:url";
import { checkLangGraphVersion } from "../../adapters/host/config/langgraph-version.ts";
import { codeUrl } from "../../adapters/host/package-info.ts";
import { installOutboundGuardIn } from "../../src/run/globals/outbound/outbound-guard.ts";
import { regionFromEnvironment } from "../../src/run/residency/environment-settings.ts";
import { applyProjectEnv } from "../loader/env-files.ts";
import { importModule } from "../loader/import-module.ts";
import { adapterModule, type ModuleLoader } from "./host-graphs.ts";
import type { ProjectConfig } from "./project-config.ts";

export const adapterUrl: string = `${codeUrl}adapters/langgraph/mod${extname(import.meta.url)}`;

/** A missing env file is not an error, because images leave it out and get their variables from the platform. */
export function loadProjectEnv({ env }: ProjectConfig): void {
  if (typeof env !== "string" || existsSync(env)) applyProjectEnv(env);
  // The variables may turn the guard on, and the project's HTTP clients may keep the `fetch` they find.
  installOutboundGuardIn(regionFromEnvironment());
}

export function createProjectLoader({ path }: ProjectConfig, importFile: ModuleLoader = importModule): ModuleLoader {
  checkLangGraphVersion(pathToFileURL(path).href);
  return async (module) => {
    if (module === adapterModule) return await import(adapterUrl);
    if (isAbsolute(module)) return await importFile(module);
    const { resolvePackage } = await import("../loader/transpiler.ts");
    return await import(resolvePackage(module, path));
  };
}

/** Lists the files and packages that a worker imports. */
export function workerModules({ graphs, index }: ProjectConfig): string[] {
  const refs = [...Object.values(graphs), ...(index ? [index.embed] : [])];
  return [...new Set(refs.map(({ module }) => module))];
}

/** Lists the source files that langgraph.json refers to. */
export function projectFiles(config: ProjectConfig): string[] {
  return [
    ...workerModules(config).filter(isAbsolute),
    ...[config.auth, config.app].flatMap((ref) => ref?.module ?? []),
  ];
}

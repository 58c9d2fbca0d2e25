/** What `serve` and `dev` serve: a module that exports graphs, or a project described by langgraph.json. */

import { existsSync } from "node:fs";
import { resolve } from "node:path";
import type { LangGraphFetchOptions } from "../../adapters/cluster/server/langgraph-fetch-handler.ts";
import { environment } from "../../adapters/host/config/environment.ts";
import { collectGraphs } from "../../adapters/host/config/exported-graphs.ts";
import { escapeControls } from "../../adapters/host/logging/escape-controls.ts";
import type { Fetch } from "../../adapters/host/server/request-listener.ts";
import { invalid } from "../../src/errors.ts";
import { operations } from "../../src/run/api/operations.ts";
import { checkOneOf } from "../../src/run/request/field-validators.ts";
import { copyRequest } from "../../src/server/http/copy-request.ts";
import { RequestFields } from "../../src/server/langgraph-api/request/request-fields.ts";
import { toEmbeddingIndex } from "../../src/storage/long-term-store/langchain-embeddings.ts";
import { hostGraphs, loadExport, loadIndex, type ModuleLoader } from "../langgraph-json/host-graphs.ts";
import {
  configError,
  isProjectConfig,
  type ProjectConfig,
  readProjectConfig,
} from "../langgraph-json/project-config.ts";
import { createProjectLoader, loadProjectEnv } from "../langgraph-json/project-loader.ts";
import { describeLoadError } from "../loader/describe-load-error.ts";
import { importModule, type ModuleExports } from "../loader/import-module.ts";

export const langGraphPath = "/langgraph";

export interface ServedProject {
  readonly path: string;
  /** Undefined for a module. */
  readonly config: ProjectConfig | undefined;
}

/**
 * Reads the project's configuration, sets its environment variables and warns about keys that are ignored.
 *
 * @throws `InvalidArgument` if the file is missing or invalid, or has an unsupported key that affects security.
 */
export function openProject(module: string): ServedProject {
  const path = resolve(module);
  if (!existsSync(path)) throw invalid("module", `${module} was not found`);
  if (!isProjectConfig(path)) return { path, config: undefined };
  const config = readProjectConfig(path);
  for (const { key, affectsSecurity, advice } of config.unsupported) {
    const suffix = advice === undefined ? "" : `; ${advice}`;
    if (affectsSecurity)
      throw configError(key, `is not supported and affects security, so it must be removed${suffix}`);
    warn(`langgraph.json: ${key} is not supported and is ignored${suffix}`);
  }
  if (typeof config.env === "string" && !existsSync(config.env))
    warn(`langgraph.json: the env file ${config.env} was not found`);
  loadProjectEnv(config);
  return { path, config };
}

/** Imports the project's code, which the LangGraph API needs for authentication, drawings and schemas. */
export async function loadApiOptions(
  { path, config }: ServedProject,
  importFile: ModuleLoader = importModule,
): Promise<LangGraphFetchOptions> {
  const stoppedText = environment().AGENTMATIC_STOPPED_TEXT || undefined;
  checkOneOf("AGENTMATIC_STOPPED_TEXT", stoppedText, ["keep", "discard"]);
  const keepStoppedText = stoppedText !== "discard";
  if (!config) return { graphs: collectGraphs(await importGraphs(path, importFile), path), keepStoppedText };
  const load = createProjectLoader(config, importFile);
  const { auth, cors, index, disabledRoutes, app, configurableHeaders, storeTtl, threadTtl } = config;
  return {
    graphs: await hostGraphs(config, load),
    disable: disabledRoutes,
    keepStoppedText,
    configurableHeaders,
    storeTtl,
    threadTtl,
    assistants: parseAssistantDefaults(environment().LANGGRAPH_CONFIG || "{}"),
    ...(app && { app: (await loadExport(app, load)) as LangGraphFetchOptions["app"] }),
    ...(cors && { cors }),
    ...(auth && { auth: (await loadExport(auth, load)) as LangGraphFetchOptions["auth"] }),
    ...(index && { storeIndex: toEmbeddingIndex(await loadIndex(index, load)) }),
  };
}

/** Returns the handlers by top-level path: `langGraphPath`, and that of `http.mount_prefix`, which works below it too. */
export function mountLangGraphApi(project: ServedProject | undefined, api: Fetch): Record<typeof langGraphPath, Fetch> {
  const prefix = project?.config?.mountPrefix;
  if (!prefix) return { [langGraphPath]: api };
  const handler: Fetch = (request) => {
    const url = new URL(request.url);
    const base = [langGraphPath + prefix, prefix].find((path) => `${url.pathname}/`.startsWith(`${path}/`));
    if (base) url.pathname = langGraphPath + url.pathname.slice(base.length);
    return api(copyRequest(request, { url: url.href }));
  };
  const [, segment] = prefix.split("/");
  if (segment !== "console" && !Object.values(operations).some(({ route }) => route?.split("/")[1] === segment))
    return { [`/${segment}`]: handler, [langGraphPath]: handler };
  warn(`langgraph.json: http.mount_prefix is ignored, because the server has its own routes under /${segment}`);
  return { [langGraphPath]: api };
}

/** Reads `LANGGRAPH_CONFIG`, which holds each graph's default config. */
function parseAssistantDefaults(text: string): LangGraphFetchOptions["assistants"] {
  try {
    const graphs = new RequestFields(JSON.parse(text));
    const entries = Object.keys(graphs.json).map((name) => {
      const { context: _context, ...config } = graphs.nested(name).json;
      return [name, { config, context: graphs.nested(name).object("context") ?? {} }];
    });
    return Object.fromEntries(entries);
  } catch {
    warn('LANGGRAPH_CONFIG is ignored; it must be JSON such as { "agent": { "configurable": {} } }');
    return undefined;
  }
}

function warn(message: string): void {
  console.error(escapeControls(`agentmatic: ${message}`));
}

async function importGraphs(path: string, importFile: ModuleLoader): Promise<ModuleExports> {
  try {
    return await importFile(path);
  } catch (thrown) {
    throw invalid("module", `${path} cannot be loaded: ${describeLoadError(thrown)}`);
  }
}

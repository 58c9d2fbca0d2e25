import type { Coordinator } from "../../adapters/cluster/mod.ts";
import { langGraphFetch } from "../../adapters/cluster/server/langgraph-fetch-handler.ts";
import { escapeControls } from "../../adapters/host/logging/escape-controls.ts";
import { AgentmaticError } from "../../src/errors.ts";
import type { FetchHandler } from "../../src/server/http/cors.ts";
import { type AccessSettings, accessPolicy } from "./access-policy.ts";
import { langGraphPath, loadApiOptions, type ServedProject } from "./served-project.ts";

type ApiSettings = Omit<AccessSettings, "config"> & { readonly selfCallKey: string };

/**
 * The LangGraph API of `agentmatic dev`. It imports the project on the first request after each change, so a project
 * that does not use this API runs only in the workers.
 */
export class ReloadingLangGraphApi {
  readonly #coordinator: Coordinator;
  readonly #settings: ApiSettings;
  #project: ServedProject;
  #handler: Promise<FetchHandler> | undefined;
  #hasImported = false;

  constructor(coordinator: Coordinator, project: ServedProject, settings: ApiSettings) {
    this.#coordinator = coordinator;
    this.#project = project;
    this.#settings = settings;
  }

  async fetch(request: Request): Promise<Response> {
    this.#handler ??= this.#load(this.#project).catch(reportLoadError);
    return await (await this.#handler)(request);
  }

  reload(project: ServedProject): void {
    this.#project = project;
    this.#handler = undefined;
  }

  async #load(project: ServedProject): Promise<FetchHandler> {
    // The runtime caches modules permanently, so every import after the first goes through the transpiler.
    const transpiler = this.#hasImported ? await import("../loader/transpiler.ts") : undefined;
    this.#hasImported = true;
    transpiler?.forgetProjectModules(project.path);
    return langGraphFetch(this.#coordinator, {
      ...(await loadApiOptions(project, transpiler?.importTranspiled)),
      ...accessPolicy({ ...this.#settings, config: project.config }).langGraphApi,
      selfCallKey: this.#settings.selfCallKey,
      basePath: langGraphPath,
    });
  }
}

function reportLoadError(thrown: unknown): FetchHandler {
  console.error(escapeControls(AgentmaticError.from(thrown).message));
  const detail = "The project cannot be loaded; see the output of agentmatic dev.";
  return async () => Response.json({ detail }, { status: 500 });
}

import type { Coordinator } from "../../adapters/cluster/mod.ts";
import { langGraphFetch } from "../../adapters/cluster/server/langgraph-fetch-handler.ts";
import { escapeControls } from "../../adapters/host/logging/escape-controls.ts";
import type { Plan } from "../../src/engine/graph/execution-plan.ts";
import { AgentmaticError } from "../../src/errors.ts";
import type { FetchHandler } from "../../src/server/http/cors.ts";
import { type AccessSettings, accessPolicy } from "./access-policy.ts";
import { langGraphPath, loadApiOptions, type ServedProject } from "./served-project.ts";

type ApiSettings = Omit<AccessSettings, "config"> & { readonly selfCallKey: string };

interface LoadedProject {
  readonly handler: FetchHandler;
  readonly plans: readonly Plan[];
}

/**
 * The LangGraph API of `agentmatic dev`. It imports the project on the first request after each change, or when a signal or
 * a schedule needs its schemas. Any other project runs only in the workers.
 */
export class ReloadingLangGraphApi {
  readonly #coordinator: Coordinator;
  readonly #settings: ApiSettings;
  #project: ServedProject;
  #loaded: Promise<LoadedProject> | undefined;
  #hasImported = false;

  constructor(coordinator: Coordinator, project: ServedProject, settings: ApiSettings) {
    this.#coordinator = coordinator;
    this.#project = project;
    this.#settings = settings;
    coordinator.loadPlans = async () => (await this.#loadOnce()).plans;
  }

  async fetch(request: Request): Promise<Response> {
    return await (await this.#loadOnce()).handler(request);
  }

  reload(project: ServedProject): void {
    this.#project = project;
    this.#loaded = undefined;
  }

  #loadOnce(): Promise<LoadedProject> {
    this.#loaded ??= this.#load(this.#project).catch(reportLoadError);
    return this.#loaded;
  }

  async #load(project: ServedProject): Promise<LoadedProject> {
    // The runtime caches modules permanently, so every import after the first goes through the transpiler.
    const transpiler = this.#hasImported ? await import("../loader/transpiler.ts") : undefined;
    this.#hasImported = true;
    const options = await loadApiOptions(project, transpiler?.createReimporter(project.path));
    const handler = langGraphFetch(this.#coordinator, {
      ...options,
      ...accessPolicy({ ...this.#settings, config: project.config }).langGraphApi,
      selfCallKey: this.#settings.selfCallKey,
      basePath: langGraphPath,
    });
    return { handler, plans: options.graphs.map(({ plan }) => plan) };
  }
}

function reportLoadError(thrown: unknown): LoadedProject {
  console.error(escapeControls(AgentmaticError.from(thrown).message));
  const detail = "The project cannot be loaded; see the output of agentmatic dev.";
  return { handler: async () => Response.json({ detail }, { status: 500 }), plans: [] };
}

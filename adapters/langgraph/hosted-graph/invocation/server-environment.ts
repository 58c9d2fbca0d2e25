/** Gives a hosted graph what LangGraph's own server adds to its config, and chooses its store. */
import type { BaseStore, InMemoryStore } from "@langchain/langgraph-checkpoint";
import { isChildThread } from "../../../../src/run/child-ids.ts";
import { checkOneOf } from "../../../../src/run/request/field-validators.ts";
import { type AmbientRun, ambientRun } from "../../../../src/run/residency/ambient-run.ts";
import type { RunRecord } from "../../../../src/run/run-record.ts";
import type { LongTermStore } from "../../../../src/storage/long-term-store/long-term-store.ts";
import { readEnvironmentVariable } from "../../../../src/util/optional-runtime-apis.ts";
import { readProperty } from "../../../../src/util/read-property.ts";
import { langGraphVersion } from "../../../host/config/langgraph-version.ts";
import { AgentmaticStore, type AgentmaticStoreOptions } from "../../agentmatic-store.ts";
import type { CompiledLangGraph } from "../compiled-graph-helpers.ts";
import type { InvocationConfig } from "../request/decode-run-settings.ts";

export interface HostedStoreOptions extends AgentmaticStoreOptions {
  /**
   * Replaces an empty `InMemoryStore` that the graph was compiled with, whose items only one worker would have. Default:
   * false, and true for the graphs of a langgraph.json.
   */
  readonly replacesInMemory?: boolean | undefined;
}

const uuidPattern = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;
/**
 * The replacement of each in-memory store, or undefined if the store already had items when a run first used it. The
 * decision is remembered, so that later runs do not switch stores.
 */
const replacements: WeakMap<BaseStore, WeakMap<AmbientRun, BaseStore> | undefined> = new WeakMap();

/** Whether `user_id` defaults to the authenticated user. Throws `InvalidArgument` for a bad setting. */
export function defaultsUserId(): boolean {
  const setting = readEnvironmentVariable("AGENTMATIC_DEFAULT_USER_ID") || undefined;
  checkOneOf("AGENTMATIC_DEFAULT_USER_ID", setting, ["authenticated", "none"]);
  return setting !== "none";
}

/** Changes only the runs of the LangGraph API, which have an assistant, and their children, which inherit only the user. */
export function withServerFields(config: InvocationConfig, { spec: { threadId }, state }: RunRecord): InvocationConfig {
  // To the API's clients, each resume is a new run.
  const attempt = state.attempt - (state.woken?.attempt ?? 1) + 1;
  const { assistant_id: assistantId, run_id: runId, langgraph_auth_user_id: userId } = config.configurable;
  const configurable = { ...(userId !== undefined && defaultsUserId() && { user_id: userId }), ...config.configurable };
  if (assistantId === undefined) return isChildThread(threadId) ? { ...config, configurable } : config;
  const metadata = {
    ...(config.metadata as object | undefined),
    run_attempt: attempt,
    langgraph_version: langGraphVersion() ?? "0.0.0",
    langgraph_plan: "developer",
    langgraph_host: "self-hosted",
    langgraph_api_url: readEnvironmentVariable("LANGGRAPH_API_URL"),
  };
  return {
    ...config,
    metadata,
    configurable,
    // Clients attach feedback to the trace by the run's ID. A later attempt is a separate trace.
    ...(attempt === 1 && uuidPattern.test(String(runId)) && { runId }),
  };
}

/**
 * Gives an API run an empty context if it has none, so that nodes can read `runtime.context.name`. If the graph's schema
 * rejects that, LangGraph validates `configurable` in its place.
 */
export async function defaultContext(
  graph: CompiledLangGraph,
  config: InvocationConfig,
): Promise<{ context?: object }> {
  if (config.context !== undefined || config.configurable.assistant_id === undefined) return {};
  const validated = (graph as unknown as { _validateContext(context: object): Promise<unknown> })._validateContext({});
  return await validated.then(
    () => ({ context: {} }),
    () => ({}),
  );
}

/** Returns `config.store` for a graph that was compiled with `own`. */
export function chooseStore(
  own: BaseStore | undefined,
  runStore: LongTermStore,
  options: HostedStoreOptions = {},
): BaseStore {
  if (!own) return new AgentmaticStore(runStore, options);
  // The graph's own `AgentmaticStore` knows neither the run's tenant nor its residency rule.
  if (own instanceof AgentmaticStore) return new AgentmaticStore(runStore, own.options);
  if (!options.replacesInMemory || !/^(In)?MemoryStore$/.test(own.constructor.name)) return own;
  if (!replacements.has(own))
    replacements.set(own, readProperty(readProperty(own, "data"), "size") === 0 ? redirectInRuns(own) : undefined);
  const byRun = replacements.get(own);
  if (!byRun) return own;
  const index = options.index ?? (own as InMemoryStore).indexConfig;
  const store = new AgentmaticStore(runStore, { ...options, index });
  const run = ambientRun();
  if (run) byRun.set(run, store);
  return store;
}

/** Nodes that use the store's variable must see the same items as those that use `config.store`. */
function redirectInRuns(own: BaseStore): WeakMap<AmbientRun, BaseStore> {
  const byRun = new WeakMap<AmbientRun, BaseStore>();
  const batch = own.batch.bind(own);
  own.batch = (operations) => {
    const run = ambientRun();
    return (run && byRun.get(run)?.batch(operations)) ?? batch(operations);
  };
  return byRun;
}

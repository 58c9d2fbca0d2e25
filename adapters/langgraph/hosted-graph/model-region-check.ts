/** Checks the LangChain models that a hosted graph calls against the run's residency rule. */
import { BaseCallbackHandler } from "@langchain/core/callbacks/base";
import type { Serialized } from "@langchain/core/load/serializable";
import { mergeConfigs, type RunnableConfig } from "@langchain/core/runnables";
import { AsyncLocalStorageProviderSingleton } from "@langchain/core/singletons";
import type { NodeContext } from "../../../src/graph/nodes/node-context.ts";
import { ambientRun } from "../../../src/residency/ambient-run.ts";
import { checkAndRecordRequest, recordOutboundEvent } from "../../../src/residency/outbound/check-request.ts";
import { findClientEndpoint } from "../../../src/residency/outbound/client-endpoint.ts";
import { describeHostDeclaration, outboundSettings } from "../../../src/residency/outbound/outbound-settings.ts";
import { readEnvironmentVariable } from "../../../src/util/optional-runtime-apis.ts";
import { readProperty } from "../../../src/util/read-property.ts";

/** The key in a model's `metadata` that declares its region. */
const regionKey = "agentmatic_region";

/** The `ls_provider` of models whose requests the outbound guard sees. Bedrock's HTTP/2, for example, would escape it. */
const fetchProviders: readonly unknown[] = ["openai", "azure", "anthropic", "mistral", "ollama"];

/** Where these models send requests if their options name no URL: to that of the first variable that is set, or a default. */
const defaultEndpoints: Readonly<Record<string, { readonly variables: readonly string[]; readonly url: string }>> = {
  ChatOpenAI: { variables: ["OPENAI_API_BASE", "OPENAI_BASE_URL"], url: "https://api.openai.com" },
  ChatAnthropic: { variables: ["ANTHROPIC_API_URL", "ANTHROPIC_BASE_URL"], url: "https://api.anthropic.com" },
  ChatMistralAI: { variables: [], url: "https://api.mistral.ai" },
};

type ModelStart = [
  model: Serialized,
  prompts: unknown,
  callId: string,
  parentId?: string,
  params?: unknown,
  tags?: unknown,
  metadata?: Record<string, unknown>,
];

export class ModelRegionCheck extends BaseCallbackHandler {
  readonly name = "agentmatic_residency";
  readonly #checkRegion: NodeContext["checkRegion"];

  constructor(checkRegion: NodeContext["checkRegion"]) {
    super({ raiseError: true, _awaitHandler: true, ignoreChain: true });
    this.#checkRegion = checkRegion;
  }

  /** Adds the check to a run's config. Its metadata comes from callers, who must not declare the models' regions. */
  addTo<Config extends object>(config: Config): Config {
    const { callbacks = [], metadata: given } = config as RunnableConfig;
    const { [regionKey]: _ignored, ...metadata } = given ?? {};
    return { ...config, metadata, callbacks: mergeConfigs({ callbacks }, { callbacks: [this] }).callbacks };
  }

  /** Also applies the check to the calls in `body` that replace the inherited callbacks with their own. */
  async around<T>(body: () => Promise<T>): Promise<T> {
    const { registerConfigureHook, setContextVariable } = await import("@langchain/core/context");
    return await AsyncLocalStorageProviderSingleton.getInstance().run({}, () => {
      try {
        setContextVariable(this.name, this);
        registerConfigureHook({ contextVar: this.name });
      } catch {
        // Cloudflare Workers lack the `enterWith` that these need. The callbacks of `addTo` still apply there.
      }
      return body();
    });
  }

  override copy(): this {
    return this;
  }

  override handleChatModelStart(...call: ModelStart): Promise<void> {
    return this.handleLLMStart(...call);
  }

  override async handleLLMStart(...[model, , , , , , metadata = {}]: ModelStart): Promise<void> {
    const { hosts, guard } = outboundSettings();
    const className = String(model.id.at(-1));
    const declared = metadata[regionKey];
    // A default may be wrong, so it counts only while the guard checks the real request.
    const assumed = guard === "enforce" && !declared ? findDefaultEndpoint(className) : undefined;
    const url = findClientEndpoint(readProperty(model, "kwargs")) ?? assumed;
    if (!url && !declared && guard === "enforce" && fetchProviders.includes(metadata.ls_provider)) return;
    // The guard would block the request anyway, but LangChain retries what the provider's client reports as a network error.
    if (url && guard === "enforce" && hosts.regionOf(url) === undefined) await checkAndRecordRequest(url);
    // Metadata can be inherited from the whole graph, so the model's own host is the more specific declaration.
    const region = (url && hosts.regionOf(url)) ?? (typeof declared === "string" ? declared : "");
    const alternative = url ? `, or ${describeHostDeclaration(url)}` : "";
    const hint = region
      ? ""
      : ` (declare its region with new ${className}({ metadata: { ${regionKey}: "REGION" } })${alternative})`;
    try {
      this.#checkRegion(region, `model "${metadata.ls_model_name ?? className}"${hint}`);
    } catch (thrown) {
      const run = ambientRun();
      if (run) await recordOutboundEvent(run, { event: "blocked", region, reason: url?.host ?? className });
      throw thrown;
    }
  }
}

function findDefaultEndpoint(className: string): URL | undefined {
  const { variables = [], url = "" } = defaultEndpoints[className] ?? {};
  return URL.parse(variables.map(readEnvironmentVariable).find(Boolean) ?? url) ?? undefined;
}

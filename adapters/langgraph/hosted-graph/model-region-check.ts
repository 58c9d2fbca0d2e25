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
import { readProperty } from "../../../src/util/read-property.ts";

/** The key in a model's `metadata` that declares its region. */
const regionKey = "agentmatic_region";

/** The `ls_provider` of models whose requests the outbound guard sees. Bedrock's HTTP/2, for example, would escape it. */
const fetchProviders: readonly unknown[] = ["openai", "azure", "anthropic", "mistral", "ollama"];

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
    const url = findClientEndpoint(readProperty(model, "kwargs"));
    const declared = metadata[regionKey];
    if (!url && !declared && guard === "enforce" && fetchProviders.includes(metadata.ls_provider)) return;
    // The guard would block the request anyway, but LangChain retries what the provider's client reports as a network error.
    if (url && guard === "enforce" && hosts.regionOf(url) === undefined) await checkAndRecordRequest(url);
    // Metadata can be inherited from the whole graph, so the model's own host is the more specific declaration.
    const region = (url && hosts.regionOf(url)) ?? (typeof declared === "string" ? declared : "");
    const className = String(model.id.at(-1));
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

/** Checks the LangChain models that a hosted graph calls against the run's residency rule. */

import { BaseCallbackHandler } from "@langchain/core/callbacks/base";
import { mergeConfigs, type RunnableConfig } from "@langchain/core/runnables";
import { AsyncLocalStorageProviderSingleton } from "@langchain/core/singletons";
import type { NodeContext } from "../../../src/engine/graph/nodes/node-context.ts";
import { checkEmbeddingRequests } from "../../../src/run/globals/outbound/check-langchain-calls.ts";
import {
  checkLangChainModel,
  type ModelStart,
  regionKey,
} from "../../../src/run/residency/langchain/check-langchain-model.ts";
import { scopeVariable } from "../../../src/run/residency/outbound/langchain-scope.ts";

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
    checkEmbeddingRequests();
    return await AsyncLocalStorageProviderSingleton.getInstance().run({}, () => {
      try {
        setContextVariable(this.name, this);
        setContextVariable(scopeVariable, { isDeclared: false });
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

  override handleLLMStart(...call: ModelStart): Promise<void> {
    return checkLangChainModel(call, this.#checkRegion);
  }
}

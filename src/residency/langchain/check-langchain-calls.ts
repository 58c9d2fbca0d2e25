/** Holds the LangChain models and embeddings that a native node calls to the run's residency rule. */
import { wrapMethodOnce } from "../../util/wrap-method-once.ts";
import { ambientRun } from "../ambient-run.ts";
import { checkOutboundCall } from "../check-outbound-call.ts";
import { guardFetch } from "../outbound/guard-fetch.ts";
import { checkLangChainModel, type ModelStart } from "./check-langchain-model.ts";
import { type LangChainScope, withLangChainScope } from "./langchain-scope.ts";

export function checkLangChainCalls<T>(node: () => T): T {
  // @langchain/core defines this global. Applications without it keep their own `fetch`.
  if ("lc_block_translators_registry" in globalThis) checkEmbeddingRequests();
  return withLangChainScope(new NodeModelCheck(), node);
}

/** LangChain's embeddings have no callbacks, so only their requests reveal them. */
export function checkEmbeddingRequests(): void {
  wrapMethodOnce(globalThis, "fetch", guardFetch);
}

/** A LangChain callback handler. */
class NodeModelCheck implements LangChainScope {
  readonly name = "agentmatic_node_residency";
  readonly awaitHandlers = true;
  readonly raiseError = true;
  isDeclared = false;

  copy(): this {
    return this;
  }

  handleChatModelStart(...call: ModelStart): Promise<void> {
    return this.handleLLMStart(...call);
  }

  async handleLLMStart(...call: ModelStart): Promise<void> {
    // LangChain's context also reaches `outsideRun` and the runs that the node starts.
    const run = ambientRun();
    if (!run?.residency) return;
    await checkLangChainModel(
      call,
      (region, what) => checkOutboundCall(run.residency, what, region, run.metrics),
      this.isDeclared,
    );
  }
}

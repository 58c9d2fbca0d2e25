/** Holds the LangChain models and embeddings that a native node calls to the run's residency rule. */

import { AgentmaticError } from "../../../errors.ts";
import { wrapMethodOnce } from "../../../util/wrap-method-once.ts";
import { ambientRun, hasAmbientRuns } from "../../residency/ambient-run.ts";
import { checkOutboundCall } from "../../residency/check-outbound-call.ts";
import type { ModelStart } from "../../residency/langchain/check-langchain-model.ts";
import { checkLangChainModel } from "../../residency/langchain/check-langchain-model.ts";
import { type LangChainScope, withLangChainScope } from "../../residency/outbound/langchain-scope.ts";
import { isGuardEnforced } from "../../residency/outbound/outbound-settings.ts";
import { isLangChainLoaded, onLangChainLoad, uncheckedVersions } from "../langchain/langchain-presence.ts";
import { guardFetch } from "./guard-fetch.ts";
import { prepareOutboundChecks } from "./outbound-guard.ts";

/** Throws `ResidencyViolation` if neither LangChain's callbacks nor the guard would check the node's model calls. */
export function checkLangChainCalls<T>(node: () => T): T {
  // Applications without LangChain keep their own `fetch`.
  if (isLangChainLoaded()) checkEmbeddingRequests();
  else onLangChainLoad(checkLateImport);
  if (uncheckedVersions.size > 0 && !isGuardEnforced())
    refuseNode([...uncheckedVersions].join(" and "), "Set AGENTMATIC_OUTBOUND_GUARD=enforce, or upgrade agentmatic.");
  // The callback and the guard both find the run through its async context.
  if (!hasAmbientRuns() && isLangChainLoaded())
    refuseNode("in this runtime", "Use one with node:async_hooks, such as Cloudflare's with nodejs_compat.");
  if (!hasAmbientRuns() && isGuardEnforced()) {
    const text = `The node was not started, because its requests cannot be checked against the run's residency rule without node:async_hooks. On Cloudflare Workers, set the nodejs_compat flag.`;
    throw new AgentmaticError("ResidencyViolation", text, {
      details: { filter: "residency", reason: "outbound-call" },
    });
  }
  return withLangChainScope(new NodeModelCheck(), node);
}

function refuseNode(which: string, fix: string): never {
  const text = `Models of @langchain/core ${which} cannot be checked against the run's residency rule, so the node was not started. ${fix}`;
  throw new AgentmaticError("ResidencyViolation", text, { details: { filter: "residency", reason: "outbound-call" } });
}

/** LangChain's embeddings have no callbacks, so only their requests reveal them. */
export function checkEmbeddingRequests(): void {
  wrapMethodOnce(globalThis, "fetch", guardFetch);
}

function checkLateImport(): void {
  checkEmbeddingRequests();
  // A failure is reported to the next run, which awaits the same promise.
  prepareOutboundChecks()?.catch(() => {});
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
    const { isDeclared } = this;
    await checkLangChainModel(
      call,
      (region, what) => checkOutboundCall(run.residency, what, region, run.metrics),
      isDeclared,
    );
  }
}

/** Checks a LangChain chat model or LLM against a run's residency rule, from the arguments of its start callback. */

import { readEnvironmentVariable } from "../../../util/optional-runtime-apis.ts";
import { readProperty } from "../../../util/read-property.ts";
import { ambientRun } from "../ambient-run.ts";
import { checkAndRecordRequest } from "../outbound/check-request.ts";
import { findClientEndpoint } from "../outbound/client-endpoint.ts";
import {
  describeHostDeclaration,
  isGuardEnforced,
  mayTransferTo,
  outboundSettings,
} from "../outbound/outbound-settings.ts";
import { hidesRouting, routedZoneOfModel } from "../outbound/provider-routing.ts";
import { recordOutboundEvent } from "../outbound/record-outbound-event.ts";

/** The key in a model's `metadata` that declares its region. */
export const regionKey = "agentmatic_region";

/** The `ls_provider` of models whose requests the outbound guard is known to see. */
const fetchProviders: readonly unknown[] = ["openai", "azure", "anthropic", "mistral", "ollama"];

/** Where these models send requests if their options name no URL: to that of the first variable that is set, or a default. */
const defaultEndpoints: Readonly<Record<string, { readonly variables: readonly string[]; readonly url: string }>> = {
  ChatOpenAI: { variables: ["OPENAI_API_BASE", "OPENAI_BASE_URL"], url: "https://api.openai.com" },
  ChatAnthropic: { variables: ["ANTHROPIC_API_URL", "ANTHROPIC_BASE_URL"], url: "https://api.anthropic.com" },
  ChatMistralAI: { variables: [], url: "https://api.mistral.ai" },
};

export type ModelStart = [
  model: { readonly id: readonly string[] },
  prompts: unknown,
  callId: string,
  parentId?: string,
  params?: unknown,
  tags?: unknown,
  metadata?: Record<string, unknown>,
];

/** @param isDeclaredByNode Whether a model of unknown region may be called, because its node has checked one for it. */
export async function checkLangChainModel(
  [model, , , , , , metadata = {}]: ModelStart,
  checkRegion: (region: string, what: string) => void,
  isDeclaredByNode = false,
): Promise<void> {
  const { hosts } = outboundSettings();
  const isEnforced = isGuardEnforced();
  const className = String(model.id.at(-1));
  const name = String(metadata.ls_model_name ?? className);
  const kwargs = readProperty(model, "kwargs");
  const check = async (region: string, what: string, target: string) => {
    try {
      checkRegion(region, what);
    } catch (thrown) {
      const run = ambientRun();
      if (run) await recordOutboundEvent(run, { event: "blocked", region, target });
      throw thrown;
    }
  };
  // Vertex AI's models take their endpoint as `location`.
  const routed = readProperty(kwargs, "location") === "global" ? "global" : routedZoneOfModel(name);
  if (routed) await check(routed, `model "${name}", which its provider routes across regions,`, className);
  const declared = metadata[regionKey];
  // A default may be wrong, so it counts only while the guard checks the real request.
  const assumed = isEnforced && !declared ? findDefaultEndpoint(className) : undefined;
  const url = findClientEndpoint(kwargs) ?? assumed;
  const usesHost = !hidesRouting(name);
  // Not every provider's client sends through an API that the guard sees, so the transfer is recorded here.
  if (usesHost && mayTransferTo(url)) return await checkAndRecordRequest(url!);
  if (usesHost && !url && !declared && isEnforced && fetchProviders.includes(metadata.ls_provider)) return;
  // The guard would block the request anyway, but LangChain retries what the provider's client reports as a network error.
  if (url && isEnforced && hosts.regionOf(url) === undefined) await checkAndRecordRequest(url);
  const hostRegion = url && hosts.regionOf(url);
  // The request reaches its host before the provider routes it, so both places must be allowed.
  if (url && hostRegion && !usesHost) await check(hostRegion, `the host of model "${name}"`, url.host);
  // Metadata can be inherited from the whole graph, so the model's own host is the more specific declaration.
  const region = (usesHost ? hostRegion : undefined) ?? (typeof declared === "string" ? declared : "");
  if (!region && isDeclaredByNode) return;
  const alternative = url && usesHost ? `, or ${describeHostDeclaration(url)}` : "";
  const hint = region
    ? ""
    : ` (declare its region with new ${className}({ metadata: { ${regionKey}: "REGION" } })${alternative})`;
  await check(region, `model "${name}"${hint}`, url?.host ?? className);
}

function findDefaultEndpoint(className: string): URL | undefined {
  const { variables = [], url = "" } = defaultEndpoints[className] ?? {};
  return URL.parse(variables.map(readEnvironmentVariable).find(Boolean) ?? url) ?? undefined;
}

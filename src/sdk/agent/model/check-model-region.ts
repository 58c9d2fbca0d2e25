import type { NodeContext } from "../../../engine/graph/nodes/node-context.ts";
import {
  findClientEndpoint,
  findClientRegion,
  findRoutedZone,
  isTransferClient,
} from "../../../run/residency/outbound/client-endpoint.ts";
import { describeHostDeclaration } from "../../../run/residency/outbound/outbound-settings.ts";
import { hidesRouting } from "../../../run/residency/outbound/provider-routing.ts";
import type { LanguageModel } from "./ai-sdk-version-adapter.ts";

/** Throws `ResidencyViolation` if the run may not use the model's region, or a zone that its provider routes to. */
export function checkModelRegion(model: LanguageModel, declared: string | undefined, context: NodeContext): void {
  const usesHost = !hidesRouting(model.modelId);
  if (context.residency && usesHost && isTransferClient(model) && !findRoutedZone(model)) return;
  // The request reaches its host before the provider routes it, so both places must be allowed.
  const hostRegion = usesHost ? undefined : findClientRegion(model);
  if (hostRegion) context.checkRegion(hostRegion, `the host of model "${model.modelId}"`);
  const region = declared ?? (usesHost ? findClientRegion(model) : undefined);
  const url = region === undefined && usesHost && findClientEndpoint(model);
  const alternative = url ? `, or ${describeHostDeclaration(url)}` : "";
  const hint = region === undefined ? ` (set its region with llmRegion, or llm(model, { region })${alternative})` : "";
  context.checkRegion(region, `model "${model.modelId}"${hint}`);
  const routed = findRoutedZone(model);
  if (routed) context.checkRegion(routed, `model "${model.modelId}", which its provider routes across regions,`);
}

import type { AgentDescription, Plan } from "../../engine/graph/execution-plan.ts";
import { hash } from "../../util/string-hash.ts";
import { fingerprintJson } from "./fingerprint-json.ts";
import { readCallSettings } from "./model/call-settings.ts";
import type { ModelSettings } from "./model-turn/model-settings.ts";
import type { Tool } from "./tools/tool.ts";

/** Describes a prebuilt agent, so that a backend can call it by name or compare it with its own copy. */
export function describeAgent(
  kind: AgentDescription["kind"],
  options: ModelSettings,
  tools: readonly Tool[] = [],
): AgentDescription {
  const { llm, system } = options;
  // Headers hold credentials, which a backend need not have.
  const { headers: _headers, ...settings } = readCallSettings(options, "");
  return {
    kind,
    llm: fingerprintJson([llm.provider, llm.modelId, settings]),
    // The source of a function differs between bundlers, so all prompt functions count as equal.
    system: hash(typeof system === "string" ? system : typeof system),
    definition: { system, tools },
    delegates: tools.flatMap(({ agent }) => (agent ? (agent.plan as Plan) : [])),
  };
}

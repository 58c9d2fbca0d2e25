/** Labels the settings of a graph's agents. The graph's version omits them, so that threads outlive a change of prompt. */
import { listPlanPaths } from "../../../engine/graph/compiler/list-agent-settings.ts";
import type { Plan } from "../../../engine/graph/execution-plan.ts";
import { hash } from "../../../util/string-hash.ts";

const revisionLength = 8;
const revisions: WeakMap<Plan, string | undefined> = new WeakMap();

/** Hashes the agents' prompts, models, tool definitions and approval settings. Returns undefined without agents. */
export function agentRevisionOf(root: Plan): string | undefined {
  if (!revisions.has(root)) revisions.set(root, computeRevision(root));
  return revisions.get(root);
}

function computeRevision(root: Plan): string | undefined {
  const parts = [...listPlanPaths(root)].flatMap(([{ agent, tools: manifest }, path]) => {
    if (!agent) return [];
    const { system = agent.system, tools = [] } = agent.definition ?? {};
    const toolTexts = tools.map(({ name, description, jsonSchema }) => toText([name, description, jsonSchema]));
    return toText([path, agent.llm, system, manifest?.fingerprint, toolTexts.sort()]);
  });
  return parts.length > 0 ? hash(parts.sort().join()).slice(0, revisionLength) : undefined;
}

/** A function counts by its source. A label must not fail a run, so a value that is not JSON counts as empty. */
function toText(value: unknown): string {
  try {
    return JSON.stringify(value, (_key, item) => (typeof item === "function" ? String(item) : item));
  } catch {
    return "";
  }
}

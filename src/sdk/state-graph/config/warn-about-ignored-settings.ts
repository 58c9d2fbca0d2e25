import { listAgentSettings } from "../../../engine/graph/compiler/list-agent-settings.ts";
import type { Plan } from "../../../engine/graph/execution-plan.ts";
import { type Logger, silentLogger } from "../../../ports.ts";
import type { DocumentStore } from "../../../run/store/document-store-interface.ts";
import { graphRefOf } from "../../../run/versions/graph-version.ts";
import { readCatalog } from "../../../run/versions/graph-version-catalog.ts";
import { emitWarning } from "../../../util/optional-runtime-apis.ts";

/**
 * Warns if an agent in a backend's graph has another model or system prompt than the workers that execute it. Never throws.
 *
 * @returns True if the check is worth repeating, since workers can start or change later.
 */
export async function warnAboutIgnoredSettings(plan: Plan, store: DocumentStore, logger: Logger): Promise<boolean> {
  const agents = listAgentSettings(plan);
  if (agents.length === 0) return false;
  const catalog = await readCatalog(store, plan.name).catch(() => []);
  const deployed = catalog.find(({ version }) => version === graphRefOf(plan).version)?.agentSettings ?? [];
  const differences = agents.flatMap((agent) => {
    const peers = deployed.filter(({ path }) => path === agent.path);
    const ignored = (["llm", "system"] as const).filter((name) => peers.every((peer) => peer[name] !== agent[name]));
    if (peers.length === 0 || ignored.length === 0) return [];
    return `Agent "${agent.path}" differs from its workers in ${ignored.join(" and ")}`;
  });
  for (const difference of differences) {
    const text = `${difference}, and the workers' settings apply. Deploy the change to them, or use Agent.connect().`;
    if (logger === silentLogger) emitWarning(text);
    else logger.log("warn", text);
  }
  return differences.length === 0;
}

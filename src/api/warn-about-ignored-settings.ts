import type { Plan } from "../graph/execution-plan.ts";
import { type Logger, silentLogger } from "../ports.ts";
import { graphRefOf } from "../run/graph-version.ts";
import type { DocumentStore } from "../run/store/document-store-interface.ts";
import { readCatalog } from "../run/store/graph-version-catalog.ts";
import { emitWarning } from "../util/optional-runtime-apis.ts";

/** Warns if a backend's agent has another model or system prompt than the workers that execute it. Never throws. */
export async function warnAboutIgnoredSettings(plan: Plan, store: DocumentStore, logger: Logger): Promise<void> {
  const catalog = await readCatalog(store, plan.name).catch(() => []);
  const deployed = catalog.find(({ version }) => version === graphRefOf(plan).version)?.agent;
  const ignored = (["llm", "system"] as const).filter((name) => deployed && deployed[name] !== plan.agent?.[name]);
  if (ignored.length === 0) return;
  const text = `Agent "${plan.name}" differs from its workers in ${ignored.join(" and ")}, and the workers' settings apply. Deploy the change to them, or use Agent.connect().`;
  if (logger === silentLogger) emitWarning(text);
  else logger.log("warn", text);
}

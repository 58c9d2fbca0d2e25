/** Finds the tools and approval settings that a run was submitted with, once it has moved to another release. */

import type { DocumentStore } from "../../run/store/document-store-interface.ts";
import { toolFingerprint } from "../../run/versions/graph-version.ts";
import { readCatalog } from "../../run/versions/graph-version-catalog.ts";
import type { GraphRef } from "../../run/worker-protocol-types.ts";
import type { Plan, ToolManifest } from "../graph/execution-plan.ts";

/** Whether the plan has other tools than the run was submitted with. `carried` is the manifest stored with the run. */
export function toolsDiffer({ tools }: Plan, submitted: GraphRef, carried: ToolManifest | undefined): boolean {
  const fingerprint = carried?.fingerprint ?? toolFingerprint(submitted.version);
  return tools !== undefined && fingerprint !== undefined && fingerprint !== tools.fingerprint;
}

/**
 * Reads the manifest of the submitted version from the graph catalog, for runs that do not carry one, such as those of
 * HTTP clients and schedules. If the catalog does not have it, every tool of the plan needs approval.
 */
export async function readSubmittedToolManifest(
  store: DocumentStore,
  plan: Plan,
  submitted: GraphRef,
): Promise<ToolManifest> {
  const catalog = await readCatalog(store, submitted.name);
  const recorded = catalog.find(({ version }) => version === submitted.version)?.tools;
  if (recorded) return recorded as ToolManifest;
  const agents = (plan.tools?.agents ?? []).map(({ name, tools }) => ({
    name,
    tools: tools.map(([tool]) => [tool, "always"] as const),
  }));
  return { fingerprint: "", agents };
}

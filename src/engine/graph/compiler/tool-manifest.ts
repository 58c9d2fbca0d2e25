/** Summarizes the tools of a graph's agents, so that a caller and a worker can compare theirs. */

import { hash } from "../../../util/string-hash.ts";
import type { ToolManifest } from "../execution-plan.ts";

/** Stands in a manifest for the tools that a function returns for each run. */
export const anyTool = "*";

/**
 * Combines a graph's own tool rules with those of its subgraphs, by node name. The order of tools and nodes does not
 * affect the fingerprint. Neither does the source of functions, which differs between runtimes and bundlers.
 */
export function createToolManifest(
  own: ToolManifest["agents"],
  subgraphs: readonly (readonly [node: string, manifest: ToolManifest])[],
): ToolManifest {
  const parts = [
    ...own.map(({ name, tools }) => [name, tools.map((rule) => rule.join("=")).sort()]),
    ...subgraphs.map(([node, { fingerprint }]) => [node, fingerprint]),
  ];
  return {
    fingerprint: hash(
      parts
        .map((part) => JSON.stringify(part))
        .sort()
        .join(),
    ),
    agents: [...new Set([...own, ...subgraphs.flatMap(([, { agents }]) => agents)])],
  };
}

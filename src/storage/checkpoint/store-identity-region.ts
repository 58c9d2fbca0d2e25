/** The checks that all savers apply to the region in a store's identity. */
import { AgentmaticError, invalid } from "../../errors.ts";
import { isRegionName, isSameRegion } from "../../util/region-names.ts";

/** Returns the trimmed name. Throws `InvalidArgument`. */
export function parseRegion(name: string): string {
  const region = name.trim();
  if (isRegionName(region)) return region;
  throw invalid(
    "region",
    `"${region}" is not a region name. Use up to 64 letters, digits, dots, underscores and hyphens.`,
  );
}

/** Throws `FailedPrecondition` if a region is given and the store has another one, or none. */
export function checkStoredRegion(storeName: string, stored: string, given: string | undefined): void {
  if (given === undefined || isSameRegion(stored, given)) return;
  const problem =
    stored === ""
      ? `was set up without a region. If its data is in "${given}", run "agentmatic residency set-region ${given}".`
      : `is in region "${stored}", not in region "${given}". A store's region cannot change; check the URL and the region option.`;
  throw new AgentmaticError("FailedPrecondition", `region: ${storeName} ${problem}`, {
    details: { field: "region", given, stored },
  });
}

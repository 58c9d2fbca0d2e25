/** Changes the template's settings so that a new project keeps its data in one zone. */
import { invalid } from "../../src/errors.ts";
import { Zones } from "../../src/run/residency/zones.ts";
import { isRegionName } from "../../src/util/region-names.ts";

/** The region that the template uses in its examples. */
const exampleRegion = "eu-west-1";

/** Throws `InvalidArgument` for a region that is in no built-in zone. */
export function pinProject(files: Map<string, string>, region: string, envFile = ".env"): void {
  const zones = new Zones();
  const zone = isRegionName(region) ? zones.zoneOf(region) : undefined;
  if (!zone)
    throw invalid("--region", `must be a region such as ${exampleRegion}. ${zones.explainUnknown(region) ?? ""}`);
  const settings = files
    .get(".env.example")!
    .replace(/^# (AGENTMATIC_(STORE_REGION|REGION|RESIDENCY)=)/gm, "$1")
    .replace("AGENTMATIC_RESIDENCY=eu", `AGENTMATIC_RESIDENCY=${zone}`);
  const relocate = (text: string) => text.replaceAll(exampleRegion, region);
  for (const name of [envFile, ".env.example"]) files.set(name, relocate(settings));
  files.set("compose.yaml", relocate(files.get("compose.yaml")!));
}

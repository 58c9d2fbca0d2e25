/** Reads the residency zone table from the environment. */
import { parseZones, type ZoneTable } from "../../../src/run/residency/zones.ts";
import type { Env } from "./environment.ts";

/** Parses `AGENTMATIC_ZONES=eu=eu-west-1,frankfurt-2;us=us-east-1`. Throws `InvalidArgument`, naming the variable. */
export function zonesFrom(env: Env): ZoneTable {
  return parseZones(env.AGENTMATIC_ZONES ?? "", "AGENTMATIC_ZONES");
}

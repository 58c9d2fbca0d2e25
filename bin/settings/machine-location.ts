import { environment } from "../../adapters/host/config/environment.ts";
import { zonesFrom } from "../../adapters/host/config/residency-zones.ts";
import { AgentmaticError } from "../../src/errors.ts";
import { Zones } from "../../src/run/residency/zones.ts";
import { isInStoreZone, type ProcessLocation } from "../../src/scheduler/cleanup/is-in-store-zone.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";

export function machineLocation(): ProcessLocation {
  const env = environment();
  return { region: env.AGENTMATIC_REGION ?? "", zones: new Zones(zonesFrom(env)) };
}

/** Guards a command that fetches the content of every tenant, whatever its residency rule. Throws `ResidencyViolation`. */
export async function checkInStoreZone(store: Saver): Promise<void> {
  const location = machineLocation();
  if (await isInStoreZone(location, store)) return;
  const text = `This command reads the content of a store in ${(await store.identity()).region}, but this machine's region is ${location.region || "not set"}. Run it in the store's zone, with AGENTMATIC_REGION set.`;
  throw new AgentmaticError("ResidencyViolation", text);
}

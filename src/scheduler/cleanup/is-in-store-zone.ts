import type { Zones } from "../../run/residency/zones.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";

export interface ProcessLocation {
  /** "" if unknown. */
  readonly region: string;
  readonly zones: Zones;
}

/** A process without a region may be anywhere, and a store without one holds no restricted data. */
export async function isInStoreZone({ region, zones }: ProcessLocation, store: Saver): Promise<boolean> {
  const [here, there] = [region, (await store.identity()).region].map((name) => zones.zoneOf(name) ?? name);
  return there === "" || here === there;
}

import { type Ports, systemPorts } from "../../ports.ts";
import { zonesFromEnvironment } from "../../run/residency/environment-settings.ts";
import { allowsRegion } from "../../run/residency/rule.ts";
import { Zones, type ZoneTable } from "../../run/residency/zones.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { DocumentBackedStore } from "./document-backed-store.ts";
import { LongTermStore, type LongTermStoreOptions } from "./long-term-store.ts";

/** Options for opening a saver's long-term memory outside a run. */
export interface SaverStoreOptions extends LongTermStoreOptions {
  /** This process's region. Default: unknown, which gives no access to items that have a residency rule. */
  readonly region?: string | undefined;
  /** Custom residency zones. Default: `AGENTMATIC_ZONES`. */
  readonly zones?: ZoneTable | undefined;
  /** Replaces runtime services such as the clock, mainly in tests. */
  readonly ports?: Pick<Ports, "clock" | "ids">;
}

/** Opens a saver's long-term store outside a run, for example to load the items that nodes read from `ctx.store`. */
export function longTermStore(
  saver: Saver,
  { region = "", zones = zonesFromEnvironment(), ports = systemPorts, ...options }: SaverStoreOptions = {},
): LongTermStore {
  return new LongTermStore(
    new DocumentBackedStore(saver, { ports, zones: new Zones(zones), allows: (rule) => allowsRegion(rule, region) }),
    options,
  );
}

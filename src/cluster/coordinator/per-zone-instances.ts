/** Holds one instance of a component per residency zone's store, so that a slow store does not delay the others. */

import { zoneOf } from "../../run/ids.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";

export class PerZoneInstances<T> {
  readonly all: readonly T[];
  readonly #byZone: ReadonlyMap<string, T>;

  /** `containsRun` tests whether a run belongs to the instance's store. */
  constructor(saver: Saver, make: (saver: Saver, containsRun: (runId: string) => boolean, zone: string) => T) {
    const { zones = new Map([["", saver]]) } = saver;
    const containsRun = (zone: string) => (runId: string) => zones.size === 1 || zoneOf(runId) === zone;
    this.#byZone = new Map([...zones].map(([zone, zoneSaver]) => [zone, make(zoneSaver, containsRun(zone), zone)]));
    this.all = [...this.#byZone.values()];
  }

  forRun(runId: string): T {
    return this.forZone(zoneOf(runId));
  }

  forZone(zone: string): T {
    return this.#byZone.get(zone) ?? this.all[0]!;
  }
}

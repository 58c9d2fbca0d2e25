/** Keeps object deltas away from releases before 0.3, which cannot read them. See `FeatureMarker`. */
import type { Ids } from "../../../ports.ts";
import { zoneStores } from "../../../run/store/document-index.ts";
import { FeatureMarker } from "../feature-marker.ts";
import type { Saver } from "../saver.ts";

/** Called when a delta would save space. Returns whether it may be written. */
export type ObjectDeltaGate = () => boolean;

const marker: FeatureMarker = new FeatureMarker("object-deltas", "AGENTMATIC_OBJECT_DELTAS");

export function objectDeltasFromEnvironment(): boolean | undefined {
  return marker.readSetting();
}

export function enableObjectDeltasIfNew(store: Saver, ids: Ids): Promise<boolean> {
  return marker.allowIfNew(store, ids);
}

/** Its first call marks the store as `used`. Until that has succeeded it is closed, unless the operator has forced it open. */
export function createObjectDeltaGate(saver: Saver, ids: Ids, isForced: boolean): ObjectDeltaGate {
  let isOpen = isForced;
  let hasAsked = false;
  return () => {
    if (hasAsked) return isOpen;
    hasAsked = true;
    Promise.all(zoneStores(saver).map((store) => marker.markUsed(store, ids, isForced))).then(
      (marked) => {
        isOpen = marked.every(Boolean);
      },
      () => {
        hasAsked = false;
      },
    );
    return isOpen;
  };
}

export function blockObjectDeltas(store: Saver, ids: Ids): Promise<boolean> {
  return marker.block(store, ids);
}

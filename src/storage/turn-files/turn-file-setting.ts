/** Keeps turn files away from releases before 0.6, whose workers would take a reference for the data. See `FeatureMarker`. */
import type { Ids } from "../../ports.ts";
import { FeatureMarker } from "../checkpoint/feature-marker.ts";
import type { Saver } from "../checkpoint/saver.ts";

export const turnFileMarker: FeatureMarker = new FeatureMarker("turn-files", "AGENTMATIC_TURN_FILES");

/** Returns whether files may be written. If so, coordinators refuse older workers from now on. */
export async function startUsingTurnFiles(store: Saver, ids: Ids): Promise<boolean> {
  const setting = turnFileMarker.readSetting();
  if (setting === false) return false;
  const state = await turnFileMarker.read(store);
  if (state === "used") return true;
  return (setting === true || state === "allowed") && (await turnFileMarker.markUsed(store, ids, setting === true));
}

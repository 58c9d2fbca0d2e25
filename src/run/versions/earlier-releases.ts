/**
 * Tracks whether releases before 0.8 may still use a workflow's keys and limits. Those releases register versions in the graph's catalog
 * without `earlierReleases`, so starting one of them turns on the mixed mode, even after a rollback.
 */

/**
 * `running` is the mixed mode: processes of earlier releases may be running. `stopped` means that only their runs may be left, and `none`
 * that they have never served the graph in this store.
 */
export type EarlierReleases = "running" | "stopped" | "none";

type Entries = readonly { readonly earlierReleases?: EarlierReleases }[];

export function readEarlierReleases(catalog: Entries): EarlierReleases {
  if (catalog.some(({ earlierReleases = "running" }) => earlierReleases === "running")) return "running";
  return catalog.some(({ earlierReleases }) => earlierReleases === "stopped") ? "stopped" : "none";
}

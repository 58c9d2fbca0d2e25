/**
 * Whether releases before 0.8 have a part in a workflow's keys and limits. The graph's catalog says so: those releases register their
 * versions without `earlierReleases`, and so turn on the mixed mode by starting, even after a rollback.
 */

/**
 * `running` is the mixed mode, in which their processes may be running. `stopped` says that only their runs may be left, and `none`
 * that they have never served the graph in this store.
 */
export type EarlierReleases = "running" | "stopped" | "none";

type Entries = readonly { readonly earlierReleases?: EarlierReleases }[];

export function readEarlierReleases(catalog: Entries): EarlierReleases {
  if (catalog.some(({ earlierReleases = "running" }) => earlierReleases === "running")) return "running";
  return catalog.some(({ earlierReleases }) => earlierReleases === "stopped") ? "stopped" : "none";
}

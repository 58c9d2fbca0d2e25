import { type LazyModule, lazyImport } from "../../util/lazy-import.ts";

/** Only `updateState` and forks need this module. */
export const loadStateUpdates: LazyModule<typeof import("../state/apply-state-update.ts")> = lazyImport(
  () => import("../state/apply-state-update.ts"),
);

import { type LazyModule, lazyImport } from "../../util/lazy-import.ts";

/** A coordinator deletes data only if an admission has raced with a deletion, so an edge worker starts without that code. */
export const loadThreadDeletion: LazyModule<typeof import("./delete-thread.ts")> = lazyImport(
  () => import("./delete-thread.ts"),
);

export const loadLateTickDeletion: LazyModule<typeof import("./discard-late-tick.ts")> = lazyImport(
  () => import("./discard-late-tick.ts"),
);

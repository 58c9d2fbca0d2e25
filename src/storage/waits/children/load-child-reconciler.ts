import { type LazyModule, lazyImport } from "../../../util/lazy-import.ts";

/** Needed only once a run has children. */
export const loadChildReconciler: LazyModule<typeof import("./child-reconciler.ts")> = lazyImport(
  () => import("./child-reconciler.ts"),
);

import { type LazyModule, lazyImport } from "../../util/lazy-import.ts";

/** Most graphs have no cleanup handler, and most runs of the others never call it. */
export const loadCleanupSupport: LazyModule<typeof import("./call-cleanup-handler.ts")> = lazyImport(
  () => import("./call-cleanup-handler.ts"),
);

import { type LazyModule, lazyImport } from "../../../util/lazy-import.ts";

/** Needed only if a worker is lost while its run is being cancelled. */
export const loadStoppedText: LazyModule<typeof import("./save-stopped-text.ts")> = lazyImport(
  () => import("./save-stopped-text.ts"),
);

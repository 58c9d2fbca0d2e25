import { type LazyModule, lazyImport } from "../../util/lazy-import.ts";

/** Only rare background work edits a thread's history, so an edge worker starts without it. */
export const loadThreadHistory: LazyModule<typeof import("../../storage/retention/thread-history.ts")> = lazyImport(
  () => import("../../storage/retention/thread-history.ts"),
);

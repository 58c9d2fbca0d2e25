import { CallSite, traceAwaiters } from "../replay/call-site.ts";

/** Implements `AsyncContext.isAwaited`. The adapters supply it, so that a bundle without `install()` does not load it. */
export function isAwaited(functionEnd: Promise<unknown> | undefined): boolean {
  const ignore = () => undefined;
  // This marks the function, so that the trace below can reach it.
  traceAwaiters(ignore, functionEnd, ignore);
  const site = new CallSite();
  return site.isInAbandonedBranch || site.reachesMarker;
}

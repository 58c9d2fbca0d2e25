/**
 * Tells whether a node or task is waiting for the code that is running now.
 *
 * A graph that is invoked inside a node, without the node's context, becomes its subgraph only if the call is the node's own work. The
 * async context cannot show that, because a timer or a shared queue that the node has started inherits it too. An async stack trace
 * can: it lists the functions that await the running code.
 */
import { markFunctionEnd, reachesMarker } from "./function-marker.ts";
import { captureTrace, endsAtRejectedAll } from "./stack-trace.ts";

/** A longer chain of `await`s counts as not awaited. */
const maxTraceFrames = 48;

/**
 * Implements `AsyncContext.isAwaited`. The adapters supply it, so that a bundle without `install()` does not load it.
 *
 * @param functionEnd A promise that settles after the function of the node or task.
 */
export function isAwaited(functionEnd: Promise<unknown> | undefined): boolean {
  // A marker function now awaits `functionEnd`, so it appears in the trace of any code that the node's function awaits.
  markFunctionEnd(functionEnd);
  const trace = captureTrace(maxTraceFrames);
  // Once one member has rejected a `Promise.all`, the traces of the others stop there. They are still the node's work.
  return endsAtRejectedAll(trace) || reachesMarker(trace);
}

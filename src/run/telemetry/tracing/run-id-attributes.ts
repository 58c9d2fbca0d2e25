/** Builds the span attributes that identify a run, omitting caller-supplied text if a residency rule requires it. */
import type { ResidencyRule, TraceContext } from "../../run-record.ts";
import type { ContentRecorder } from "./content-recorder.ts";
import type { Attributes } from "./tracing-interface.ts";

export interface RunIds {
  readonly runId: string;
  readonly threadId?: string;
  readonly correlationId: string;
}

/** Returns true if the run has a residency rule and its content is not cleared for export in spans. */
export function isRestricted(rule: ResidencyRule | undefined, content: ContentRecorder | undefined): boolean {
  return rule !== undefined && content === undefined;
}

/** Thread and correlation IDs default to the run ID. For a restricted run, only those defaults are recorded. */
export function toIdAttributes({ runId, threadId, correlationId }: RunIds, restricted: boolean): Attributes {
  return {
    "agentmatic.run.id": runId,
    ...(threadId === undefined || (restricted && threadId !== runId) ? {} : { "agentmatic.thread.id": threadId }),
    ...(restricted && correlationId !== runId ? {} : { "agentmatic.correlation.id": correlationId }),
  };
}

/**
 * Drops baggage and tracestate for a restricted run, because this caller-supplied text propagates to outgoing requests.
 */
export function sanitizeTraceContext(trace: TraceContext | undefined, restricted: boolean): TraceContext | undefined {
  return trace && restricted ? { traceparent: trace.traceparent } : trace;
}

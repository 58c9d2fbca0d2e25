/** The W3C trace context of a request (https://www.w3.org/TR/trace-context/). */
import type { TraceContext } from "../run-record.ts";

export function traceOf(headers: Pick<Headers, "get">): TraceContext | undefined {
  const traceparent = headers.get("traceparent");
  if (traceparent === null) return undefined;
  const tracestate = headers.get("tracestate");
  const baggage = headers.get("baggage");
  return { traceparent, ...(tracestate ? { tracestate } : {}), ...(baggage ? { baggage } : {}) };
}

/**
 * The sizes that the W3C specifications require propagating (https://www.w3.org/TR/baggage/#limits). Larger values are
 * dropped.
 */
const maxBaggageChars = 8_192;
const maxTracestateChars = 512;

/** Also matches future versions, which may append fields. All-zero IDs are invalid. */
const traceparentPattern = /^(?!ff)[0-9a-f]{2}-(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}(-.*)?$/;

/** Returns the trace context to store with a run, or undefined if it is invalid and a new trace should start. */
export function sanitizeTraceContext({ traceparent, tracestate, baggage }: TraceContext): TraceContext | undefined {
  const match = traceparentPattern.exec(traceparent);
  if (!match || (traceparent.startsWith("00") && match[1] !== undefined)) return undefined;
  return {
    traceparent: match[1] === undefined ? traceparent : traceparent.slice(0, 55),
    ...(tracestate && tracestate.length <= maxTracestateChars ? { tracestate } : {}),
    ...(baggage && baggage.length <= maxBaggageChars ? { baggage } : {}),
  };
}

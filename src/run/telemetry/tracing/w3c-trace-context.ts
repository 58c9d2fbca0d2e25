/** Converts between OpenTelemetry contexts and W3C Trace Context headers (https://www.w3.org/TR/trace-context/). */
import {
  type Context,
  defaultTextMapGetter,
  defaultTextMapSetter,
  propagation,
  ROOT_CONTEXT,
  type SpanContext,
  TraceFlags,
  trace,
} from "@opentelemetry/api";
import { W3CBaggagePropagator, W3CTraceContextPropagator } from "@opentelemetry/core";
import type { TraceContext } from "../../run-record.ts";

/** Stored contexts have this format, whichever propagator the application has registered. */
const spanPropagator = new W3CTraceContextPropagator();
const baggagePropagator = new W3CBaggagePropagator();

/** Returns `base` with the span and baggage of `parent`. */
export function remoteContext(parent: TraceContext, base: Context): Context {
  const remote = extractSpanContext(parent);
  const found = remote ? trace.setSpanContext(base, remote) : trace.deleteSpan(base);
  return baggagePropagator.extract(propagation.deleteBaggage(found), parent, defaultTextMapGetter);
}

/**
 * Parses a trace context. Returns undefined if it is invalid, so that a new trace starts as the W3C specification
 * requires.
 */
export function extractSpanContext(parent: TraceContext): SpanContext | undefined {
  const remote = trace.getSpanContext(spanPropagator.extract(ROOT_CONTEXT, parent, defaultTextMapGetter));
  return remote && { ...remote, traceFlags: remote.traceFlags & TraceFlags.SAMPLED };
}

export function injectSpanContext(span: SpanContext, baggage?: string): TraceContext | undefined {
  const headers: Partial<TraceContext> = {};
  // The propagator writes an invalid header for flags above 15.
  const context = trace.setSpanContext(ROOT_CONTEXT, { ...span, traceFlags: span.traceFlags & 0x0f });
  spanPropagator.inject(context, headers, defaultTextMapSetter);
  const { traceparent, tracestate } = headers;
  return traceparent ? { traceparent, ...(tracestate && { tracestate }), ...(baggage && { baggage }) } : undefined;
}

export function isUnsampled({ traceparent }: TraceContext): boolean {
  return extractSpanContext({ traceparent })?.traceFlags === TraceFlags.NONE;
}

export function formatBaggage(parentContext: Context): string | undefined {
  const entries = propagation.getBaggage(parentContext)?.getAllEntries();
  if (!entries) return undefined;
  // The propagator throws at half of a surrogate pair, such as a truncated name ends with.
  const wellFormed = entries.map(([name, entry]) => [
    name.toWellFormed(),
    { ...entry, value: entry.value.toWellFormed() },
  ]);
  const context = propagation.setBaggage(ROOT_CONTEXT, propagation.createBaggage(Object.fromEntries(wellFormed)));
  const headers: { baggage?: string } = {};
  baggagePropagator.inject(context, headers, defaultTextMapSetter);
  return headers.baggage;
}

/** Detects residency leaks. EU data carries a marker, and everything that reaches another zone is scanned for it. */

import type { Span as OtelSpan, Tracer } from "@opentelemetry/api";
import type { Logger } from "../../../src/ports.ts";
import type { Metrics } from "../../../src/run/telemetry/metrics/metrics-interface.ts";
import { createContentRecorder } from "../../../src/run/telemetry/tracing/content-recorder.ts";
import { otelSpans } from "../../../src/run/telemetry/tracing/otel-spans.ts";
import type { Spans } from "../../../src/run/telemetry/tracing/tracing-interface.ts";
import type { Dialer, ToCoordinator, ToWorker } from "../../../src/run/worker-protocol-types.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { interceptSaver } from "../../support/faults/intercept-saver.ts";

export const taintMarker = "TAINT-OF-EU";
const maxDepth = 12;
const decoder = new TextDecoder("latin1");

/** Searches strings, bytes, keys and errors recursively for the marker. */
export function isTainted(value: unknown, depth = 0): boolean {
  if (typeof value === "string") return value.includes(taintMarker);
  if (value instanceof Uint8Array) return decoder.decode(value).includes(taintMarker);
  if (typeof value !== "object" || value === null || depth > maxDepth) return false;
  if (value instanceof Error && isTainted([value.message, value.cause], depth + 1)) return true;
  if (value instanceof Map || value instanceof Set) return isTainted([...value], depth + 1);
  return Object.entries(value).some(([key, part]) => key.includes(taintMarker) || isTainted(part, depth + 1));
}

export class LeakDetector {
  /** The places outside the EU where the marker was found. */
  readonly leaks: string[] = [];
  /** The number of values scanned outside the EU. Finding no leaks proves nothing if this is zero. */
  scannedOutside = 0;
  /** The number of marked values seen inside the EU. */
  markersInside = 0;

  scan(zone: string, what: string, value: unknown): void {
    if (zone === "eu") {
      if (isTainted(value)) this.markersInside++;
      return;
    }
    this.scannedOutside++;
    if (isTainted(value) && this.leaks.length < 20) this.leaks.push(`${what} in ${zone}`);
  }

  /** Wraps a saver to scan requests in the store's zone and responses in the caller's zone. */
  saver(saver: Saver, storeZone: string, zone: string): Saver {
    return interceptSaver(saver, async (method, args, call) => {
      this.scan(storeZone, `a ${method} request to the store`, args);
      const response = await call();
      this.scan(zone, `a ${method} response from the store`, response);
      return response;
    });
  }

  dialer(dialer: Dialer, zone: string, zoneOf: (address: string) => string): Dialer {
    return {
      dial: (address) => {
        const remote = dialer.dial(address);
        const workerZone = zoneOf(address);
        return {
          ...remote,
          link: (outbound: AsyncIterable<ToWorker>, signal: AbortSignal) =>
            this.#scanFrames<ToCoordinator>(
              remote.link(this.#scanFrames(outbound, workerZone, "a worker"), signal),
              zone,
              "a coordinator",
            ),
        };
      },
    };
  }

  async *#scanFrames<Frame>(frames: AsyncIterable<Frame>, zone: string, recipient: string): AsyncGenerator<Frame> {
    for await (const frame of frames) {
      this.scan(zone, `a message to ${recipient}`, frame);
      yield frame;
    }
  }

  logger(zone: string): Logger {
    return { log: (...line) => this.scan(zone, "a log line", line) };
  }

  metrics(zone: string): Metrics {
    const scan = (...args: unknown[]) => this.scan(zone, "a metric", args);
    return { add: scan, gauge: scan, observe: scan };
  }

  /** Returns spans that record full content and are exported to a collector in `zone`. */
  spans(zone: string): Spans {
    const scan = (...args: unknown[]) => this.scan(zone, "a span", args);
    const span = {
      spanContext: () => ({ traceId: "1".repeat(32), spanId: "1".repeat(16), traceFlags: 1 }),
      isRecording: () => true,
      end() {},
      ...Object.fromEntries(
        ["setAttribute", "setAttributes", "addEvent", "addLink", "setStatus", "recordException", "updateName"].map(
          (name) => [name, scan],
        ),
      ),
    } as unknown as OtelSpan;
    const startSpan: Tracer["startSpan"] = (name, options) => {
      scan(name, options?.attributes);
      return span;
    };
    return otelSpans(createContentRecorder({ content: "full" }), { startSpan } as Tracer);
  }
}

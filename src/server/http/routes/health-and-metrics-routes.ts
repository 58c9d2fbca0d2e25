/** /healthz, /readyz and /metrics as a Hono app: served on the metrics port, or mounted in a user's own app. */
import { Hono } from "hono";

/** The status that the health routes report. */
export interface Health {
  readonly ok: boolean;
  /** Short explanations of a failed check. They are served without authentication, so include no secrets. */
  readonly reasons: readonly string[];
}

/** Options for `createOperationsApp`. */
export interface OperationsOptions {
  /** The liveness check. Fail it only if the process needs a restart, never because the store is unreachable. */
  health(): Health;
  /**
   * The readiness check. Fail it while starting, draining or disconnected from the store. It must not block on the
   * store.
   */
  ready(): Health | Promise<Health>;
  /** Prometheus text (https://prometheus.io/docs/instrumenting/exposition_formats/). */
  metrics(): Promise<string>;
}

/** The content type of the Prometheus text format. */
export const prometheusContentType = "text/plain; version=0.0.4; charset=utf-8";

/**
 * Creates a Hono app that serves GET and HEAD on `/healthz`, `/readyz` and `/metrics`. A failed check returns 503.
 */
export function createOperationsApp(options: OperationsOptions): Hono {
  const app = new Hono();
  const metrics = singleFlight(() => options.metrics());
  app.get("/healthz", () => healthResponse(options.health()));
  app.get("/readyz", async () => healthResponse(await options.ready()));
  app.get("/metrics", async (c) => c.body(await metrics(), 200, { "content-type": prometheusContentType }));
  return app;
}

/** Makes concurrent callers share the result of one call. */
function singleFlight<T>(make: () => Promise<T>): () => Promise<T> {
  let inFlight: Promise<T> | undefined;
  return () => {
    inFlight ??= make().finally(() => {
      inFlight = undefined;
    });
    return inFlight;
  };
}

function healthResponse({ ok, reasons }: Health): Response {
  const body = ok ? { ok } : { ok, reasons };
  return Response.json(body, { status: ok ? 200 : 503, headers: { "cache-control": "no-store" } });
}

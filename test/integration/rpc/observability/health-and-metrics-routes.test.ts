// @isolate It installs or reads process-wide telemetry.
import { Hono } from "hono";
import { describe, expect, it } from "vitest";
import { startOperationsServer } from "../../../../adapters/host/server/operations-server.ts";
import {
  createOperationsApp,
  type Health,
  prometheusContentType,
} from "../../../../src/server/http/routes/health-and-metrics-routes.ts";

function app(ready: Health = { ok: true, reasons: [] }, health: Health = { ok: true, reasons: [] }) {
  return createOperationsApp({ health: () => health, ready: () => ready, metrics: async () => "agentmatic_slots 1\n" });
}

describe("the operations app", () => {
  it("serves liveness, readiness and metrics", async () => {
    for (const path of ["/healthz", "/readyz"]) {
      const response = await app().request(path);
      expect([response.status, await response.json()]).toEqual([200, { ok: true }]);
    }
    const metrics = await app().request("/metrics");
    expect([metrics.status, await metrics.text()]).toEqual([200, "agentmatic_slots 1\n"]);
    expect(metrics.headers.get("content-type")).toBe(prometheusContentType);
  });

  it("responds 503 with reasons, independently for each probe", async () => {
    const notReady = app({ ok: false, reasons: ["draining"] });
    const response = await notReady.request("/readyz");
    expect([response.status, await response.json()]).toEqual([503, { ok: false, reasons: ["draining"] }]);
    expect((await notReady.request("/healthz")).status).toBe(200);
    const unhealthy = app({ ok: true, reasons: [] }, { ok: false, reasons: ["stuck"] });
    expect((await unhealthy.request("/healthz")).status).toBe(503);
    expect((await unhealthy.request("/readyz")).status).toBe(200);
  });

  it("responds 404 to other paths and methods", async () => {
    for (const path of ["/", "/healthz/", "/metrics/x", "/.env"]) expect((await app().request(path)).status).toBe(404);
    for (const method of ["POST", "PUT", "DELETE"]) {
      expect((await app().request("/metrics", { method })).status).toBe(404);
    }
    expect((await app().request("/readyz", { method: "HEAD" })).status).toBe(200);
  });

  it("can be mounted in an existing Hono app", async () => {
    const hostApp = new Hono();
    hostApp.get("/hello", (c) => c.text("hello"));
    hostApp.route("/", app());
    hostApp.route("/internal", app());
    expect(await (await hostApp.request("/hello")).text()).toBe("hello");
    expect((await hostApp.request("/readyz")).status).toBe(200);
    expect((await hostApp.request("/internal/metrics")).status).toBe(200);
  });

  it("listens on its own port, and closes despite a keep-alive connection", async () => {
    const listener = await startOperationsServer({ host: "127.0.0.1", port: 0 }, app().fetch);
    const url = `http://127.0.0.1:${listener.address.port}`;
    expect((await fetch(`${url}/healthz`)).status).toBe(200);
    expect((await fetch(`${url}/secret`)).status).toBe(404);
    await listener.close();
    await expect(fetch(`${url}/healthz`)).rejects.toThrow("fetch failed");
  });
});

import type { Coordinator } from "../../adapters/cluster/mod.ts";
import { StoreHealthMonitor } from "../../adapters/host/liveness/store-health-monitor.ts";
import { parseAddress } from "../../adapters/host/network/address.ts";
import { startOperationsServer } from "../../adapters/host/server/operations-server.ts";
import type { Listener } from "../../adapters/host/server/rpc-server.ts";
import type { Telemetry } from "../../adapters/host/telemetry/telemetry.ts";
import { createOperationsApp } from "../../src/http/routes/health-and-metrics-routes.ts";

/** Serves /healthz, /readyz and /metrics. Readiness ignores workers: without them, reads work and runs are queued. */
export async function serveHealthAndMetrics(
  address: string,
  { saver, ports }: Coordinator,
  telemetry: Telemetry,
): Promise<Listener> {
  const store = new StoreHealthMonitor(saver, ports, () => false);
  store.start();
  const app = createOperationsApp({
    health: () => ({ ok: true, reasons: [] }),
    ready: () => ({ ok: store.problem === undefined, reasons: store.problem === undefined ? [] : [store.problem] }),
    metrics: () => telemetry.render(),
  });
  const listener = await startOperationsServer(parseAddress("--metrics", address), app.fetch);
  return {
    address: listener.address,
    close() {
      store.close();
      return listener.close();
    },
  };
}

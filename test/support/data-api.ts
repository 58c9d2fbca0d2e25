import { type Ports, systemPorts } from "../../src/ports.ts";
import type { DataApi } from "../../src/run/api/thread-search-and-store-api.ts";
import { buildRunSpec } from "../../src/run/request/build-run-spec.ts";
import type { JsonObject } from "../../src/run/request/json-types.ts";
import { createRegionChecker } from "../../src/run/residency/enforcement-points.ts";
import { ResidencyEnforcer } from "../../src/run/residency/residency-enforcer.ts";
import { Zones } from "../../src/run/residency/zones.ts";
import type { RunRecord, RunStatus } from "../../src/run/run-record.ts";
import { noMetrics as metrics } from "../../src/run/telemetry/metrics/metrics-interface.ts";
import { createDataApi } from "../../src/server/runs-service/data/data-api.ts";
import { RunReader } from "../../src/server/runs-service/run-reader.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";

/** Serves a saver's data without a coordinator, which would start executing the seeded runs. */
export function openDataApi(
  saver: Saver,
  { ports = systemPorts, region = "" }: { ports?: Ports; region?: string } = {},
): DataApi {
  const regionChecker = createRegionChecker(metrics);
  const enforcer = new ResidencyEnforcer({
    store: saver,
    ports,
    metrics,
    zones: new Zones(),
    regionChecker,
    region,
    processLabel: "the test",
  });
  const reject = () => Promise.reject(new Error("This call needs a coordinator."));
  const waits = { signal: reject };
  return createDataApi({
    waits,
    saver,
    enforcer,
    ports,
    callerRule: undefined,
    reader: new RunReader({ saver, enforcer, explainWait: reject }, { discardResult() {} }),
  });
}

export function portsAt(wallMs: () => number): Ports {
  return { ...systemPorts, clock: { ...systemPorts.clock, wallMs } };
}

export interface SeededRun {
  readonly runId: string;
  readonly atMs: number;
  readonly threadId?: string;
  readonly graph?: string;
  readonly kind?: "input" | "update";
  readonly status?: RunStatus;
  readonly metadata?: JsonObject;
}

/** Stores a run record without executing anything. */
export async function seedRun(saver: Saver, run: SeededRun): Promise<RunRecord> {
  const { runId, atMs, threadId = runId, graph: name = "chat", status = "succeeded", kind = "input" } = run;
  const fields = { ...run, threadId, graph: { name, version: "1" }, kind, input: new Uint8Array(1) } as const;
  const { record } = await saver.admit({
    spec: buildRunSpec(
      fields,
      portsAt(() => atMs),
    ),
    coordinator: null,
    whenBusy: "enqueue",
  });
  if (status === "queued") return record;
  return await saver.updateRun(runId, {
    ...record.state,
    revision: record.state.revision + 1,
    status,
    outcome: { checkpointId: null },
  });
}

import { expect, test } from "vitest";
import { checkSetup } from "../../../../../bin/commands/doctor/setup-checks.ts";
import { Zones } from "../../../../../src/run/residency/zones.ts";
import type { WorkerInfo } from "../../../../../src/run/worker-protocol-types.ts";

test("warns about each worker of another release", () => {
  const store = { id: "store", kind: "postgres", shared: true, zone: "", region: "" };
  const workers = ["0.9.0", "0.9.1"].map((packageVersion, index) => {
    const name = `w${index}`;
    const info: WorkerInfo = {
      workerId: name,
      name,
      region: "",
      labels: {},
      slots: 1,
      graphs: [],
      store,
      packageVersion,
      heartbeatMs: 1_000,
    };
    return { address: `${name}:9090`, info };
  });
  const checks = checkSetup({ store, workers, graphs: [], packageVersion: "0.9.1", region: "", zones: new Zones() });
  expect(checks.filter(({ area }) => area === "versions")).toEqual([
    { area: "versions", status: "warning", message: expect.stringContaining("w0:9090 runs agentmatic 0.9.0") },
  ]);
});

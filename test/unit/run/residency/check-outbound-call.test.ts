import { expect, test } from "vitest";
import { MemorySaver, type NodeContext, START, StateGraph } from "../../../../src/mod.ts";
import { checkOutboundCall } from "../../../../src/run/residency/check-outbound-call.ts";
import { type Metrics, noMetrics } from "../../../../src/run/telemetry/metrics/metrics-interface.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { listChannel, TestCluster } from "../../cluster/test-cluster.ts";

test("allows a call only to a service in a known region within the rule", () => {
  const rule = { regions: ["eu-west-1"] };
  expect(() => checkOutboundCall(undefined, "the CRM", undefined, noMetrics)).not.toThrow();
  expect(() => checkOutboundCall(rule, "the CRM", "eu-west-1", noMetrics)).not.toThrow();
  expect(() => checkOutboundCall(rule, "the CRM", "us-east-1", noMetrics)).toThrow(
    errorWith("ResidencyViolation", { filter: "residency" }, "the CRM", "us-east-1", "eu-west-1"),
  );
  for (const unknown of [undefined, ""])
    expect(() => checkOutboundCall(rule, "it", unknown, noMetrics)).toThrow(
      errorWith("ResidencyViolation", { filter: "residency" }),
    );
});

test("a rejected outbound call fails the run without a retry, and is counted", async () => {
  const counted: unknown[] = [];
  const metrics: Metrics = { add: (...args) => void counted.push(args), gauge() {}, observe() {} };
  const seen: NodeContext["residency"][] = [];
  const calls = new StateGraph({ log: listChannel() })
    .addNode("call", (_state, { checkRegion, residency }) => {
      seen.push(residency);
      checkRegion("us", "the CRM");
      return { log: ["called"] };
    })
    .addEdge(START, "call")
    .plan({ name: "calls" });
  const cluster = new TestCluster(calls);
  cluster.world.open = () => new MemorySaver({ store: cluster.world.store, region: "eu" });
  for (const name of ["a", "b"]) await cluster.addWorker(name, { region: "eu", metrics });
  const runs = new RunsService(cluster.addCoordinator({ region: "eu" }).coordinator);
  const context = { residency: { regions: ["eu"] } };
  await cluster.settle(runs.submit({ graph: "calls", runId: "r", threadId: "t", context }));
  const { run } = await cluster.settle(runs.wait("r"));
  expect(run).toMatchObject({ status: "failed", attempt: 1, error: { code: "ResidencyViolation" } });
  expect(seen.map((rule) => rule?.regions.includes("eu"))).toEqual([true]);
  expect(counted).toContainEqual(["agentmatic_residency_refusals_total", 1, { gate: "call" }]);
  await cluster.settle(runs.submit({ graph: "calls", runId: "free", threadId: "free" }));
  expect((await cluster.settle(runs.wait("free"))).output).toEqual({ log: ["called"] });
});

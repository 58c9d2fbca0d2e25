import { expect, test } from "vitest";
import { systemPorts } from "../../../../src/ports.ts";
import { buildRunSpec } from "../../../../src/run/request/build-run-spec.ts";
import { createRegionChecker, type EnforcementPoint } from "../../../../src/run/residency/enforcement-points.ts";
import { ResidencyEnforcer } from "../../../../src/run/residency/residency-enforcer.ts";
import { Zones } from "../../../../src/run/residency/zones.ts";
import type { ResidencyRule, RunSpec } from "../../../../src/run/run-record.ts";
import { noMetrics } from "../../../../src/run/telemetry/metrics/metrics-interface.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { errorWith } from "../../../support/error-matchers.ts";

const [eu, us] = [{ regions: ["eu-west-1", "eu-north-1"] }, { regions: ["us-east-1"] }];

function setUp(region = "eu-west-1", processRegion = region) {
  const store = new MemorySaver({ store: new MemoryStore(), region });
  const rejections: EnforcementPoint[] = [];
  const regionChecker = createRegionChecker({
    add: (_, __, labels) => void rejections.push(labels!.gate as EnforcementPoint),
    gauge() {},
    observe() {},
  });
  const enforcer = new ResidencyEnforcer({
    store,
    ports: systemPorts,
    metrics: noMetrics,
    zones: new Zones(),
    regionChecker,
    region: processRegion,
    processLabel: "this application",
  });
  const spec = (residency?: ResidencyRule, threadId = "t", runId?: string): RunSpec =>
    buildRunSpec(
      {
        ...(runId === undefined ? {} : { runId }),
        threadId,
        graph: { name: "g", version: "1" },
        kind: "input",
        input: new Uint8Array([1]),
        context: residency ? { residency } : {},
      },
      systemPorts,
    );
  return { store, enforcer, rejections, spec };
}

test("a thread keeps the rule of its first run, and later runs may narrow it", async () => {
  const { enforcer, spec } = setUp();
  expect((await enforcer.bind(spec())).residency).toBeUndefined();
  expect((await enforcer.bind(spec(eu))).residency).toEqual(eu);
  expect((await enforcer.bind(spec())).residency).toEqual(eu);
  const narrow = { regions: ["eu-west-1"] };
  expect((await enforcer.bind(spec(narrow))).residency).toEqual(narrow);
  expect((await enforcer.bind(spec())).residency).toEqual(narrow);
  await expect(enforcer.bind(spec(eu))).rejects.toMatchObject({ code: "ResidencyViolation" });
  expect((await enforcer.bind(spec(undefined, "other"))).residency).toBeUndefined();
});

test("concurrent binds never widen a thread's rule", async () => {
  const { enforcer, spec } = setUp();
  const rules = [eu, { regions: ["eu-west-1"] }, { regions: ["eu-west-1", "eu-central-1"] }, undefined];
  await Promise.allSettled(Array.from({ length: 40 }, (_, index) => enforcer.bind(spec(rules[index % rules.length]))));
  const { residency } = await enforcer.bind(spec());
  for (const rule of rules) {
    if (rule && rule.regions.length > residency!.regions.length) {
      await expect(enforcer.bind(spec(rule))).rejects.toMatchObject({ code: "ResidencyViolation" });
    }
  }
});

test("rejects and counts an admission when the store or process is outside the rule", async () => {
  const outside = setUp("us-east-1", "eu-west-1");
  await expect(outside.enforcer.bind(outside.spec(eu))).rejects.toThrow(
    errorWith("ResidencyViolation", { gate: "admission" }, "us-east-1"),
  );
  const unknownStore = setUp("", "eu-west-1");
  await expect(unknownStore.enforcer.bind(unknownStore.spec(eu))).rejects.toThrow(
    errorWith("ResidencyViolation", { gate: "admission" }, "set-region"),
  );
  const unknownProcess = setUp("eu-west-1", "");
  await expect(unknownProcess.enforcer.bind(unknownProcess.spec(eu))).rejects.toThrow(
    errorWith("ResidencyViolation", { gate: "admission" }, "AGENTMATIC_REGION"),
  );
  for (const { rejections } of [outside, unknownStore, unknownProcess]) expect(rejections).toEqual(["admission"]);
});

test("a repeated run stays idempotent after its thread's rule is narrowed", async () => {
  const { enforcer, spec, store } = setUp();
  const first = await enforcer.bind(spec(eu, "t", "r"));
  await store.admit({ spec: first, coordinator: null, whenBusy: "enqueue" });
  await enforcer.bind(spec({ regions: ["eu-west-1"] }));
  const again = await enforcer.bind(spec(eu, "t", "r"));
  const admitted = await store.admit({ spec: again, coordinator: null, whenBusy: "enqueue" });
  expect(admitted.created).toBe(false);
});

test("checks a claim against the thread's current rule and the graph's rule", async () => {
  const { enforcer, spec, rejections, store } = setUp();
  const before = await enforcer.bind(spec());
  await enforcer.checkThread("t");
  enforcer.checkClaim(before);
  const narrow = { regions: ["eu-west-1"] };
  await enforcer.bind(spec(narrow));
  const threads = await enforcer.checkThread("t");
  // The returned rule also restricts the run's outbound calls.
  expect(enforcer.checkClaim({ ...before, residency: eu }, { regions: ["eu"] }, threads)).toEqual(narrow);
  const violation = expect.objectContaining({ details: { filter: "residency", gate: "claim" } });
  expect(() => enforcer.checkClaim(before, { regions: ["us"] })).toThrow(violation);
  expect(() => enforcer.checkClaim({ ...before, residency: us })).toThrow(violation);
  const outside = setUp("us-east-1");
  outside.store.getDocument = (key) => store.getDocument(key);
  await expect(outside.enforcer.checkThread("t")).rejects.toThrow(violation);
  expect(rejections).toEqual(["claim", "claim"]);
});

test("reads no rules from a store without a region", async () => {
  const { enforcer, spec, store } = setUp("");
  let reads = 0;
  store.getDocument = async () => void reads++ as undefined;
  await enforcer.bind(spec());
  expect(enforcer.mayHaveRule(spec())).toBe(false);
  await enforcer.checkThread("t");
  enforcer.checkClaim(spec());
  expect(reads).toBe(0);
});

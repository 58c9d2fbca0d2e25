import { expect, test } from "vitest";
import { MemorySaver } from "../../../src/checkpoint/memory/memory-saver.ts";
import { MemoryStore } from "../../../src/checkpoint/memory/memory-store.ts";
import { systemPorts } from "../../../src/ports.ts";
import { createRegionChecker, type EnforcementPoint } from "../../../src/residency/enforcement-points.ts";
import { ResidencyEnforcer } from "../../../src/residency/residency-enforcer.ts";
import { Zones } from "../../../src/residency/zones.ts";
import type { ResidencyRule, RunSpec } from "../../../src/run/record.ts";
import { makeSpec } from "../../../src/run/request/run-spec.ts";
import { noMetrics } from "../../../src/telemetry/metrics/metrics.ts";

const [eu, us] = [{ regions: ["eu-west-1", "eu-north-1"] }, { regions: ["us-east-1"] }];

function setting(region = "eu-west-1", own = region) {
  const store = new MemorySaver({ store: new MemoryStore(), region });
  const refusals: EnforcementPoint[] = [];
  const regionChecker = createRegionChecker({
    add: (_, __, labels) => void refusals.push(labels!.gate as EnforcementPoint),
    gauge() {},
    observe() {},
  });
  const binder = new ResidencyEnforcer({
    store,
    ports: systemPorts,
    metrics: noMetrics,
    zones: new Zones(),
    regionChecker,
    region: own,
    processLabel: "this application",
  });
  const spec = (residency?: ResidencyRule, threadId = "t", runId?: string): RunSpec =>
    makeSpec(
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
  return { store, binder, refusals, spec };
}

test("a thread keeps the rule of its first run, and later runs may narrow it", async () => {
  const { binder, spec } = setting();
  expect((await binder.bind(spec())).residency).toBeUndefined();
  expect((await binder.bind(spec(eu))).residency).toEqual(eu);
  expect((await binder.bind(spec())).residency).toEqual(eu);
  const narrow = { regions: ["eu-west-1"] };
  expect((await binder.bind(spec(narrow))).residency).toEqual(narrow);
  expect((await binder.bind(spec())).residency).toEqual(narrow);
  await expect(binder.bind(spec(eu))).rejects.toMatchObject({ code: "ResidencyViolation" });
  expect((await binder.bind(spec(undefined, "other"))).residency).toBeUndefined();
});

test("concurrent binds never widen a thread's rule", async () => {
  const { binder, spec } = setting();
  const rules = [eu, { regions: ["eu-west-1"] }, { regions: ["eu-west-1", "eu-central-1"] }, undefined];
  await Promise.allSettled(Array.from({ length: 40 }, (_, index) => binder.bind(spec(rules[index % rules.length]))));
  const { residency } = await binder.bind(spec());
  for (const rule of rules) {
    if (rule && rule.regions.length > residency!.regions.length) {
      await expect(binder.bind(spec(rule))).rejects.toMatchObject({ code: "ResidencyViolation" });
    }
  }
});

test("rejects and counts an admission when the store or process is outside the rule", async () => {
  const outside = setting("us-east-1", "eu-west-1");
  await expect(outside.binder.bind(outside.spec(eu))).rejects.toThrow(/the store is in us-east-1/);
  const nowhere = setting("", "eu-west-1");
  await expect(nowhere.binder.bind(nowhere.spec(eu))).rejects.toThrow(/the store is in no known region/);
  const stranger = setting("eu-west-1", "");
  await expect(stranger.binder.bind(stranger.spec(eu))).rejects.toThrow(/this application is in no known region/);
  for (const { refusals } of [outside, nowhere, stranger]) expect(refusals).toEqual(["admission"]);
});

test("a repeated run stays idempotent after its thread's rule is narrowed", async () => {
  const { binder, spec, store } = setting();
  const first = await binder.bind(spec(eu, "t", "r"));
  await store.admit({ spec: first, coordinator: null, whenBusy: "enqueue" });
  await binder.bind(spec({ regions: ["eu-west-1"] }));
  const again = await binder.bind(spec(eu, "t", "r"));
  const admitted = await store.admit({ spec: again, coordinator: null, whenBusy: "enqueue" });
  expect(admitted.created).toBe(false);
});

test("checks a claim against the thread's current rule and the graph's rule", async () => {
  const { binder, spec, refusals, store } = setting();
  const before = await binder.bind(spec());
  await binder.checkThread("t");
  binder.checkClaim(before);
  const narrow = { regions: ["eu-west-1"] };
  await binder.bind(spec(narrow));
  const threads = await binder.checkThread("t");
  // The returned rule also restricts the run's outbound calls.
  expect(binder.checkClaim({ ...before, residency: eu }, { regions: ["eu"] }, threads)).toEqual(narrow);
  const refused = expect.objectContaining({ details: { filter: "residency", gate: "claim" } });
  expect(() => binder.checkClaim(before, { regions: ["us"] })).toThrow(refused);
  expect(() => binder.checkClaim({ ...before, residency: us })).toThrow(refused);
  const outside = setting("us-east-1");
  outside.store.getDocument = (key) => store.getDocument(key);
  await expect(outside.binder.checkThread("t")).rejects.toThrow(refused);
  expect(refusals).toEqual(["claim", "claim"]);
});

test("reads no rules from a store without a region", async () => {
  const { binder, spec, store } = setting("");
  let asked = 0;
  store.getDocument = async () => void asked++ as undefined;
  await binder.bind(spec());
  expect(binder.mayHaveRule(spec())).toBe(false);
  await binder.checkThread("t");
  binder.checkClaim(spec());
  expect(asked).toBe(0);
});

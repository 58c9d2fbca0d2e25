import { afterEach, expect, test } from "vitest";
import { Annotation, START, StateGraph } from "../../../../../src/mod.ts";
import { systemPorts } from "../../../../../src/ports.ts";
import { buildRunSpec } from "../../../../../src/run/request/build-run-spec.ts";
import type { AuditRecord } from "../../../../../src/run/residency/audit/audit-record.ts";
import {
  type AuditFinding,
  auditRun,
  auditRuns,
  pruneAuditRecords,
} from "../../../../../src/run/residency/audit/audit-runs.ts";
import { AuditWriter } from "../../../../../src/run/residency/audit/audit-writer.ts";
import { installAuditKey } from "../../../../../src/run/residency/audit/signing-key.ts";
import { StoreLocator } from "../../../../../src/run/residency/store-locator.ts";
import type { StoredDocument } from "../../../../../src/run/store/document-store-interface.ts";
import { noMetrics } from "../../../../../src/run/telemetry/metrics/metrics-interface.ts";
import { MemorySaver } from "../../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { MemoryStore } from "../../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { mentioning } from "../../../../support/error-matchers.ts";

const region = "eu-west-1";
const residency = { regions: [region, "eu-north-1"] };
const key = new Uint8Array(32).fill(7);

afterEach(() => installAuditKey(undefined));

function setUp() {
  const store = new MemoryStore();
  const saver = new MemorySaver({ store, region });
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("one", ({ n }) => {
      if (n < 0) throw new Error("a secret");
      return { n: n + 1 };
    })
    .addEdge(START, "one")
    .compile({ name: "g", checkpointer: saver, region });
  const auditWriter = () => {
    return new AuditWriter({
      store: saver,
      stores: new StoreLocator(saver),
      ports: systemPorts,
      metrics: noMetrics,
      region,
    });
  };
  return { store, saver, graph, auditWriter };
}

async function auditAll(saver: MemorySaver, sinceMs = 0, auditKey?: Uint8Array): Promise<readonly AuditFinding[]> {
  const findings: AuditFinding[] = [];
  for await (const finding of auditRuns(saver, sinceMs, auditKey)) findings.push(finding);
  return findings;
}

/** Edits an audit record directly in the store. */
function tamper({ documents }: MemoryStore, runId: string, change: (auditRecord: AuditRecord) => unknown): void {
  const name = `evidence/${runId}`;
  const found = documents.get(name) as StoredDocument;
  const auditRecord = JSON.parse(new TextDecoder().decode(found.value)) as AuditRecord;
  const value = new TextEncoder().encode(JSON.stringify(change(auditRecord)));
  documents.set(name, { ...found, value });
}

test("a local run has a complete audit record without state, whether it succeeds or fails", async () => {
  const { saver, graph } = setUp();
  await graph.invoke({ n: 1 }, { threadId: "anna 1", runId: "good", residency });
  await expect(graph.invoke({ n: -1 }, { threadId: "anna 2", runId: "bad", residency })).rejects.toThrow("a secret");
  await graph.invoke({ n: 1 }, { threadId: "t3", runId: "free" });
  const [bad, good, ...others] = await auditAll(saver);
  expect(others).toEqual([]);
  expect(bad).toMatchObject({ runId: "bad", status: "failed", regions: [region], problems: [] });
  expect(good).toMatchObject({ runId: "good", status: "succeeded", regions: [region], problems: [] });
  expect(good!.entries.map(({ event }) => event)).toEqual(["admitted", "claimed", "ended"]);
  expect(JSON.stringify([bad, good])).not.toMatch(/secret|anna/);
  expect(await auditAll(saver, Date.now() + 1_000)).toEqual([]);
});

test("writes no audit record for a run without a rule", async () => {
  const { store, graph } = setUp();
  await graph.invoke({ n: 1 }, { threadId: "t", runId: "free" });
  expect([...store.documents.keys()]).toEqual([]);
});

test("reports truncated, missing and corrupt records", async () => {
  const { store, saver, graph } = setUp();
  for (const runId of ["cut", "gone", "torn", "whole"])
    await graph.invoke({ n: 1 }, { threadId: runId, runId, residency });
  tamper(store, "cut", (auditRecord) => ({ ...auditRecord, entries: auditRecord.entries.slice(0, 2) }));
  store.documents.delete("evidence/gone");
  tamper(store, "torn", () => "nothing");
  const findings = Object.fromEntries((await auditAll(saver)).map((finding) => [finding.runId, finding]));
  const reporting = (...reasons: string[]) =>
    expect.objectContaining({ reasons, problems: reasons.map(() => mentioning()) });
  expect(findings).toEqual({
    cut: reporting("end-missing"),
    gone: reporting("record-missing"),
    torn: reporting("record-corrupt"),
    whole: reporting(),
  });
});

test("keeps and verifies a record after its thread is deleted", async () => {
  const { store, saver, graph } = setUp();
  await graph.invoke({ n: 1 }, { threadId: "t", runId: "r", residency });
  await saver.deleteThread("t");
  expect(await auditAll(saver)).toMatchObject([{ runId: "r", status: "gone", regions: [region], problems: [] }]);
  tamper(store, "r", (auditRecord) => ({ ...auditRecord, entries: auditRecord.entries.slice(0, 2) }));
  expect((await auditRun(saver, "r"))?.reasons).toEqual(["end-missing"]);
  // A new run reuses the ID.
  await graph.invoke({ n: 1 }, { threadId: "t", runId: "r", residency });
  expect((await auditRun(saver, "r"))?.entries.at(-1)?.event).toBe("ended");
});

test("prunes only old records whose threads are deleted", async () => {
  const { store, saver, graph } = setUp();
  for (const runId of ["gone", "there"]) await graph.invoke({ n: 1 }, { threadId: runId, runId, residency });
  await saver.deleteThread("gone");
  expect(await pruneAuditRecords(saver, Date.now() - 60_000)).toBe(0);
  expect(await pruneAuditRecords(saver, Date.now() + 60_000)).toBe(1);
  expect([...store.documents.keys()].filter((name) => name.startsWith("evidence/"))).toEqual(["evidence/there"]);
});

test("reports execution outside the rule, and a rule that was altered", async () => {
  const { store, saver, graph, auditWriter } = setUp();
  await graph.invoke({ n: 1 }, { threadId: "t", runId: "r", residency });
  const record = (await saver.getRun("r"))!;
  await auditWriter().record(record, { event: "claimed", worker: "w", region: "us-east-1" });
  await auditWriter().recordEnd(record, "succeeded");
  expect((await auditRun(saver, "r"))?.problems).toEqual([mentioning("us-east-1", region)]);
  const run = store.runs.get("r")!;
  store.runs.set("r", { ...run, spec: { ...run.spec, residency: { regions: ["us-east-1"] } } });
  expect((await auditRun(saver, "r"))?.reasons).toEqual(["rule-changed", "outside-regions"]);
});

test.each(["us-east-1", ""])(
  "reports a run that an allowed worker kept in a store in region %j",
  async (storeRegion) => {
    const { saver, graph } = setUp();
    await graph.invoke({ n: 1 }, { threadId: "t", runId: "r", residency });
    const stores = new StoreLocator({ identity: async () => ({ id: "other", region: storeRegion }) });
    const writer = new AuditWriter({ store: saver, stores, ports: systemPorts, metrics: noMetrics, region });
    await writer.record((await saver.getRun("r"))!, { event: "claimed", worker: "w" });
    expect((await auditRun(saver, "r"))?.reasons).toEqual(["outside-regions"]);
  },
);

test("keeps the entries of all concurrent writers in one valid chain", async () => {
  const { saver, graph, auditWriter } = setUp();
  await graph.invoke({ n: 1 }, { threadId: "t", runId: "r", residency });
  const record = (await saver.getRun("r"))!;
  const names = Array.from({ length: 30 }, (_, index) => `w${index}`);
  await Promise.all(names.map((worker) => auditWriter().record(record, { event: "dispatched", worker })));
  const { entries, problems } = (await auditRun(saver, "r"))!;
  expect(problems).toEqual([]);
  const dispatchedTo = entries.filter(({ event }) => event === "dispatched").map(({ worker }) => worker);
  expect(dispatchedTo.sort()).toEqual(names.sort());
});

test("with a key, detects a rewritten record, and a process without the key does not corrupt one", async () => {
  installAuditKey(key);
  const { store, saver, graph, auditWriter } = setUp();
  for (const runId of ["forged", "real"]) await graph.invoke({ n: 1 }, { threadId: runId, runId, residency });
  const record = (await saver.getRun("real"))!;
  installAuditKey(undefined);
  await auditWriter().record(record, { event: "dispatched", worker: "w" });
  store.documents.delete("evidence/forged");
  const remade = (await saver.getRun("forged"))!;
  await auditWriter().recordEnd(remade, "succeeded");
  const [forged, real] = await auditAll(saver, 0, key);
  expect(forged!.problems[0]).toContain("AGENTMATIC_AUDIT_KEY");
  expect(real!.problems).toEqual([]);
});

test("leaves no audit record for a rejected run", async () => {
  const { store, graph } = setUp();
  await graph.invoke({ n: 1 }, { threadId: "t", runId: "r", residency });
  await expect(graph.invoke({ n: 2 }, { threadId: "t", runId: "r", residency })).rejects.toMatchObject({
    code: "AlreadyExists",
  });
  const held = Promise.withResolvers<void>();
  const slow = new StateGraph({ n: Annotation<number>() })
    .addNode("one", () => held.promise.then(() => ({})))
    .addEdge(START, "one")
    .compile({ name: "slow", checkpointer: new MemorySaver({ store, region }), region });
  const running = await slow.start({ n: 1 }, { threadId: "busy", runId: "first", residency }, []);
  const second = slow.start({ n: 1 }, { threadId: "busy", runId: "second", residency, whenBusy: "reject" }, []);
  await expect(second).rejects.toMatchObject({ code: "ThreadBusy" });
  held.resolve();
  await running.end;
  const names = [...store.documents.keys()].filter((name) => name.startsWith("evidence/"));
  expect(names).toEqual(["evidence/r", "evidence/first"]);
});

test("counts a rejection by the store's region check in the caller's metrics", async () => {
  const store = new MemorySaver({ region: "us-east-1" });
  const counts: unknown[] = [];
  const metrics = { ...noMetrics, add: (...counted: unknown[]) => void counts.push(counted) };
  const auditWriter = new AuditWriter({ store, stores: new StoreLocator(store), ports: systemPorts, metrics, region });
  const graph = { name: "g", version: "1" };
  const request = { threadId: "t", graph, kind: "input", input: new Uint8Array(), maxSteps: 5, events: [] } as const;
  const spec = buildRunSpec({ ...request, context: { residency: { regions: [region] } } }, systemPorts);
  const admitted = auditWriter.admit(spec, () => store.admit({ spec, coordinator: null, whenBusy: "enqueue" }));
  await expect(admitted).rejects.toMatchObject({ code: "ResidencyViolation", details: { gate: "store" } });
  expect(counts).toEqual([["agentmatic_residency_refusals_total", 1, { gate: "store" }]]);
});

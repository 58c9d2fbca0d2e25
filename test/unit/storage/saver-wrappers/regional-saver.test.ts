import { expect, test } from "vitest";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { compressed, RegionalSaver } from "../../../../src/storage/savers.ts";
import { copyThread } from "../../../../src/storage/transfer/mod.ts";
import { admitRun, claimRequest, newSpec } from "../../../../src/testing/conformance/fixtures.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";

const regions = { eu: "eu-west-1", "eu-x": "eu-north-1", us: "us-east-1" };

/** Creates a store for each zone, and records every call to them. */
function setUp(zoneRegions: Readonly<Record<string, string>> = regions) {
  const calls: string[] = [];
  const spied = (zone: string, saver: Saver): Saver =>
    new Proxy(saver, {
      get: (target, name) => {
        const value: unknown = Reflect.get(target, name, target);
        if (typeof value !== "function") return value;
        return (...args: unknown[]) => {
          calls.push(`${zone}.${String(name)}`);
          return Reflect.apply(value, target, args) as unknown;
        };
      },
    });
  const savers = Object.fromEntries(
    Object.entries(zoneRegions).map(([zone, region]) => [
      zone,
      spied(zone, new MemorySaver({ store: new MemoryStore(), zone, region })),
    ]),
  );
  return { savers, saver: new RegionalSaver(savers), calls };
}

test("stores each thread only in its zone's store", async () => {
  const { saver, savers } = setUp();
  await saver.setup();
  for (const zone of Object.keys(regions)) {
    const { spec } = await admitRun(saver, { runId: `${zone}::r`, threadId: `${zone}::t` });
    const found = await Promise.all(Object.values(savers).map((zoneSaver) => zoneSaver.listRuns({ limit: 10 })));
    expect(found.flat().filter(({ spec: { runId } }) => runId === spec.runId)).toHaveLength(1);
    expect(await savers[zone]!.getRun(spec.runId)).toBeDefined();
    expect((await saver.identity(`${zone}::t`)).region).toBe(regions[zone as keyof typeof regions]);
  }
});

test("rejects an ID with a missing or unknown zone without calling any store", async () => {
  const { saver, calls } = setUp();
  const fence = (threadId: string) => ({ threadId, epoch: 1, nonce: "n" });
  for (const id of ["t", "ap::t", "eu"]) {
    const rejected: (() => Promise<unknown>)[] = [
      () => saver.admit({ spec: newSpec({ runId: id, threadId: id }), coordinator: null, whenBusy: "enqueue" }),
      () => saver.getRun(id),
      () => saver.listRuns({ threadId: id, limit: 1 }),
      () => saver.head(id),
      () => saver.get(id, ""),
      () => saver.identity(id),
      () => saver.getDocument(`residency/${id}`),
      () => saver.putDocument({ key: `residency/${id}`, version: "v", expected: null, value: new Uint8Array() }),
    ];
    for (const call of rejected) await expect(call()).rejects.toMatchObject({ code: "ResidencyViolation" });
    expect(await saver.renew([{ fence: fence(id), runId: id }])).toMatchObject([
      { ok: false, error: { code: "ResidencyViolation" } },
    ]);
    const commit = { fence: fence(id), expectedHead: null, commitId: "c", seq: 1 };
    expect(await saver.commit([commit])).toMatchObject([{ ok: false, error: { code: "ResidencyViolation" } }]);
  }
  expect(calls).toEqual([]);
});

test("rejects a run whose zone differs from its thread's", async () => {
  const { saver } = setUp();
  const spec = newSpec({ runId: "us::r", threadId: "eu::t" });
  const rejected = saver.admit({ spec, coordinator: null, whenBusy: "enqueue" });
  await expect(rejected).rejects.toMatchObject({ code: "ResidencyViolation" });
});

test("returns a result for each batch entry when one zone's store is unavailable", async () => {
  const { savers } = setUp();
  const saver = new RegionalSaver({
    ...savers,
    us: Object.assign(Object.create(savers.us!) as Saver, {
      renew: () => Promise.reject(new Error("connection refused")),
    }),
  });
  const leases = [];
  for (const zone of ["us", "eu", "eu-x", "eu"]) {
    const record = await admitRun(saver, {
      threadId: `${zone}::${leases.length}`,
      runId: `${zone}::r${leases.length}`,
    });
    const { fence } = await saver.claim(claimRequest(record));
    leases.push({ fence, runId: record.spec.runId });
  }
  const lost = { fence: { ...leases[1]!.fence, nonce: "another" }, runId: leases[1]!.runId };
  const results = await saver.renew([...leases, lost]);
  expect(results.map(({ ok }) => ok)).toEqual([false, true, true, true, false]);
  expect(results[0]).toMatchObject({ error: { message: "connection refused" } });
  expect(results[4]).toMatchObject({ error: { code: "FencedOut" } });
});

test("paginates runs and documents across zones in order and without duplicates", async () => {
  const { saver } = setUp();
  const ids = Object.keys(regions).flatMap((zone) => ["a", "b", "c", "~"].map((name) => `${zone}::${name}`));
  for (const id of ids) {
    await admitRun(saver, { runId: id, threadId: id });
    await saver.putDocument({ key: `schedule/${id}`, version: "v", expected: null, value: new Uint8Array([1]) });
  }
  for (let limit = 1; limit <= ids.length + 1; limit++) {
    const runs: string[] = [];
    const documents: string[] = [];
    for (let full = true; full; ) {
      const after = runs.at(-1);
      const page = await saver.listRuns({ limit, ...(after === undefined ? {} : { after }) });
      runs.push(...page.map(({ spec }) => spec.runId));
      full = page.length === limit;
    }
    for (let full = true; full; ) {
      const after = documents.at(-1);
      const page = await saver.listDocuments({
        prefix: "schedule/",
        limit,
        ...(after === undefined ? {} : { after }),
      });
      documents.push(...page.map(({ key }) => key));
      full = page.length === limit;
    }
    // "eu-x::" sorts before "eu::".
    const inOrder = [...ids].sort();
    expect(runs).toEqual(inOrder);
    expect(documents).toEqual(inOrder.map((id) => `schedule/${id}`));
  }
});

test("rejects mismatched, missing and nested zone stores before use", async () => {
  const { savers } = setUp();
  const swapped = new RegionalSaver({ eu: savers.us!, us: savers.eu! });
  await expect(swapped.setup()).rejects.toThrow(errorWith("ResidencyViolation", { zone: "eu", theirs: "us" }));
  const untagged = new RegionalSaver({ eu: new MemorySaver() });
  await expect(untagged.setup()).rejects.toMatchObject({ code: "ResidencyViolation" });
  expect(() => new RegionalSaver({})).toThrow(invalidField("savers"));
  expect(() => new RegionalSaver({ EU: savers.eu! })).toThrow(invalidField("savers.EU"));
  expect(() => new RegionalSaver({ eu: new RegionalSaver({ us: savers.us! }) })).toThrow(invalidField("savers.eu"));
  expect(() => compressed(new RegionalSaver({ eu: savers.eu! }))).toThrow(invalidField("saver", "RegionalSaver"));
});

test("branches and copies a thread only within its zone", async () => {
  const saver = new RegionalSaver({
    eu: new MemorySaver({ zone: "eu", region: "eu-west-1" }),
    us: new MemorySaver({ zone: "us", region: "us-east-1" }),
  });
  const graph = new StateGraph({ text: Annotation<string> })
    .addNode("greet", ({ text }) => ({ text: `hello ${text}` }))
    .addEdge(START, "greet")
    .compile({ name: "greet", checkpointer: saver, region: "eu-west-1" });
  await graph.invoke({ text: "Ada" }, { threadId: "eu::a", residency: "eu" });
  await graph.invoke({ text: "Bob" }, { threadId: "eu::b" });
  const rejected = { code: "ResidencyViolation" };
  await expect(graph.branch({ threadId: "eu::b" }, "us::b")).rejects.toMatchObject(rejected);
  await expect(copyThread(saver, "eu::a", { threadId: "us::a" })).rejects.toThrow(
    errorWith("ResidencyViolation", {}, "eu::a", "us::a"),
  );
  expect(await saver.threads({ limit: 10 })).toEqual(["eu::a", "eu::b"]);
  await copyThread(saver, "eu::a", { threadId: "eu::copy" });
  expect((await graph.getState({ threadId: "eu::copy" }))?.values).toEqual({ text: "hello Ada" });
});

import { expect, onTestFinished, test, vi } from "vitest";
import { BucketClient } from "../../../adapters/s3/connection/bucket-client.ts";
import { listRuns } from "../../../src/server/runs-service/operations/list-runs.ts";
import { runView } from "../../../src/server/runs-service/response-views.ts";
import { compressed, encrypted, KeyRing } from "../../../src/storage/savers.ts";
import { openDataApi, seedRun } from "../../support/data-api.ts";
import { harness as postgres } from "../conformance/postgres.ts";
import { harness as redis } from "../conformance/redis.ts";
import { harness as s3 } from "../conformance/s3.ts";
import { harness as sqlite } from "../conformance/sqlite.ts";

async function openSaver(harness: typeof sqlite) {
  const context = await harness.create();
  onTestFinished(() => context.dispose());
  return await context.open();
}

test.each([sqlite, postgres, redis, s3])("$name loads no other tenant's run for a tenant's list", async (harness) => {
  const saver = await openSaver(harness);
  for (const runId of ["a/1", "b/1", "b0/1", "c/1"]) await seedRun(saver, { runId, atMs: 1, status: "queued" });
  const [lists, gets] = [vi.spyOn(saver, "listRuns"), vi.spyOn(saver, "getRun")];
  for (const statuses of [[], ["queued"]] as const) {
    const page = await listRuns(
      saver,
      { tenant: "b", after: "b/", statuses },
      { viewRun: async (record) => runView(record) },
    );
    expect(page).toMatchObject({ runs: [{ runId: "b/1" }] });
  }
  const loaded = await Promise.all([...lists.mock.results, ...gets.mock.results].map(({ value }) => value));
  expect(loaded.flat().map(({ spec }) => spec.runId)).toEqual(["b/1", "b/1"]);
});

test.each([sqlite, postgres])("$name skips a coordinator's queued runs and lists its IDs", async (harness) => {
  const saver = await openSaver(harness);
  const states = [
    ["queued", "a"],
    ["running", "a"],
    ["queued", "b"],
    ["queued", null],
    ["queued", "a"],
  ] as const;
  for (const [n, [status, coordinator]] of states.entries()) {
    const { state } = await seedRun(saver, { runId: `r${n}`, atMs: 1, status: "queued" });
    await saver.updateRun(`r${n}`, { ...state, revision: 2, status, coordinator });
  }
  const records = await saver.listRuns({ statuses: ["queued", "running"], skipQueuedBy: ["a"], limit: 3 });
  expect(records.map(({ spec }) => spec.runId)).toEqual(["r1", "r2", "r3"]);
  expect(await saver.listOwnedRunIds!({ coordinator: "a", limit: 2 })).toEqual(["r0", "r1"]);
  expect(await saver.listOwnedRunIds!({ coordinator: "a", after: "r1", limit: 2 })).toEqual(["r4"]);
});

test.each([redis, s3])("$name loads no other tenant's run for a tenant's search", async (harness) => {
  const saver = await openSaver(harness);
  for (const runId of ["a/1", "b/1", "c/1"]) await seedRun(saver, { runId, atMs: 1 });
  await seedRun(saver, { runId: "by-operator", threadId: "b/2", atMs: 2, status: "queued" });
  const reads = vi.spyOn(saver, "listRuns");
  const { threads } = await openDataApi(saver).searchThreads({ tenant: "b" });
  expect(threads).toMatchObject([{ threadId: "b/2" }, { threadId: "b/1" }]);
  expect(await reads.mock.results[0]!.value).toHaveLength(2);
});

test("S3 lists versions without downloading values", async () => {
  const saver = await openSaver(s3);
  const document = { key: "item/a", version: `${crypto.randomUUID()}.i` };
  await saver.putDocument({ ...document, expected: null, value: new Uint8Array(100_000) });
  using whole = vi.spyOn(BucketClient.prototype, "get");
  using start = vi.spyOn(BucketClient.prototype, "getStart");
  expect(await saver.listDocuments({ prefix: "item/", omitValues: true, limit: 1 })).toMatchObject([document]);
  expect(whole.mock.calls.filter(([key]) => key === start.mock.calls[0]![0])).toEqual([]);
  expect((await start.mock.results[0]!.value).body.length).toBeLessThan(1_000);
});

test("Redis lists the IDs of unfinished runs", async () => {
  const saver = await openSaver(redis);
  for (const n of [0, 1, 2]) await seedRun(saver, { runId: `r${n}`, threadId: `t${n}`, atMs: 1, status: "queued" });
  const wrapped = compressed(saver);
  expect(await wrapped.listLiveRunIds!({ limit: 1 })).toEqual([{ runId: "r0", threadId: "t0" }]);
  expect(await wrapped.listLiveRunIds!({ after: "r0", limit: 5 })).toMatchObject([{ runId: "r1" }, { runId: "r2" }]);
});

test.each([postgres, redis])("$name sends a run without its input on request, also if encrypted", async (harness) => {
  const plain = await openSaver(harness);
  const wrapped = compressed(encrypted(plain, { keys: KeyRing.parse(`k:${btoa("k".repeat(32))}`) }));
  for (const [runId, saver] of Object.entries({ plain, wrapped })) {
    await seedRun(saver, { runId, threadId: runId, atMs: 1, status: "queued" });
    for (const reader of [saver, plain]) {
      const full = (await reader.getRun(runId))!;
      expect(full.spec.input).not.toHaveLength(0);
      const query = { omitInput: true, after: runId.slice(0, 1), limit: 1 };
      // Postgres combines concurrent reads into one statement.
      const records = await Promise.all([
        reader.getRun(runId, query),
        reader.getRun(runId, query),
        reader.listRuns(query),
        reader.listRuns({ ...query, threadId: runId }),
      ]);
      expect(records.flat()).toEqual(Array(4).fill({ ...full, spec: { ...full.spec, input: new Uint8Array() } }));
    }
  }
});

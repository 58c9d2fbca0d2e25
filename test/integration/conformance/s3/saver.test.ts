// P12, P23: behaviour specific to S3, such as paged history, orphaned objects and marker repair.
import {
  DeleteObjectCommand,
  GetObjectCommand,
  ListObjectsV2Command,
  PutObjectCommand,
  type S3Client,
} from "@aws-sdk/client-s3";
import { beforeAll, expect, test } from "vitest";
import { S3Keys } from "../../../../adapters/s3/keys.ts";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import { maxEncodedValueBytes } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import {
  admitAndClaim,
  admitRun,
  bytes,
  claimRequest,
  commitFinalStep,
  commitStep,
  endState,
  finishOf,
  freshId,
  type HeldClaim,
  newSpec,
  nextCommit,
  requireRun,
  taskWrites,
  text,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { createBucket, type TestBucket } from "../../../support/s3.ts";
import { until } from "../../../support/wait.ts";

let testBucket: TestBucket;
beforeAll(async () => {
  testBucket = await createBucket();
}, 60_000);

async function createFixture() {
  const prefix = `${freshId("own").replaceAll(/[^A-Za-z0-9]/g, "x")}/`;
  const { client, bucket } = testBucket.options();
  const saver = new S3Saver({ bucket, client, prefix });
  await saver.setup();
  const list = async (under = "") => keysUnder(client, bucket, prefix + under);
  const put = (key: string) => client.send(new PutObjectCommand({ Bucket: bucket, Key: key, Body: "left behind" }));
  const open = () => new S3Saver({ ...testBucket.options(), prefix });
  return { saver, prefix, open, list, put, keys: new S3Keys(prefix), [Symbol.asyncDispose]: () => saver.close() };
}

async function keysUnder(client: S3Client, bucket: string, prefix: string): Promise<string[]> {
  const keys: string[] = [];
  for (;;) {
    const { Contents = [], IsTruncated } = await client.send(
      new ListObjectsV2Command({ Bucket: bucket, Prefix: prefix, StartAfter: keys.at(-1) }),
    );
    keys.push(...Contents.map(({ Key = "" }) => Key));
    if (!IsTruncated) return keys;
  }
}

async function commitSteps(saver: S3Saver, held: HeldClaim, from: number, to: number, size = 2_000): Promise<void> {
  for (let step = from; step <= to; step++) {
    await commitStep(saver, held, {
      checkpointId: `c${step}`,
      values: { count: bytes(`${step} ${"x".repeat(size)}`) },
    });
    if (step % 50 === 0) await saver.putWrites([{ fence: held.fence, writes: [taskWrites(held, `t${step}`)] }]);
  }
}

test("P23: another client reads a multi-page history by ID, by range and after a prune", async () => {
  await using fixture = await createFixture();
  const { saver, open, list } = fixture;
  const held = await admitAndClaim(saver);
  const { threadId } = held;
  await commitStep(saver, held, { ns: "line:/0", checkpointId: "s", values: { own: bytes("kept") } });
  await commitSteps(saver, held, 1, 700);
  await using reader = open();
  for (const step of [1, 2, 350, 699, 700]) {
    const found = await reader.get(threadId, "", `c${step}`);
    expect(String(text(found?.checkpoint.values.count)).split(" ")[0]).toBe(String(step));
    expect(found?.writes.map(({ taskId }) => taskId)).toEqual(step % 50 === 0 ? [`t${step}`] : []);
  }
  expect(text((await reader.get(threadId, "line:/0"))?.checkpoint.values.own)).toBe("kept");
  expect(await reader.get(threadId, "other")).toBeUndefined();
  expect(await reader.namespaces({ threadId, afterSeq: 0, limit: 10 })).toEqual(["", "line:/0"]);
  const page = await reader.list({ threadId, before: "c400", limit: 3 });
  expect(page.map(({ checkpoint }) => checkpoint.checkpointId)).toEqual(["c399", "c398", "c397"]);
  const raw = await reader.commits({ threadId, afterSeq: 500, limit: 1_000 });
  expect(raw.map(({ seq }) => seq)).toEqual(Array.from({ length: 201 }, (_, index) => 501 + index));
  // Each page holds dozens of commits.
  const before = await list("data/");
  expect(before.length).toBeLessThan(40);
  const ending = { ...nextCommit(held, { finish: finishOf(held) }) };
  expect(await saver.commit([ending])).toEqual([{ ok: true }]);
  expect(await reader.prune({ threadId, keepLast: 10 })).toBe(691);
  const after = await list("data/");
  expect(after.length).toBeLessThan(before.length / 2);
  const left = await reader.list({ threadId, limit: 1_000 });
  expect(left.length).toBe(10);
  expect(left[1]?.checkpoint.checkpointId).toBe("c700");
  expect(left[1]?.writes.map(({ taskId }) => taskId)).toEqual(["t700"]);
  expect(text((await saver.get(threadId, "line:/0"))?.checkpoint.values.own)).toBe("kept");
}, 180_000);

test("P23: ignores an orphaned object, and deletes it once the thread has a later epoch", async () => {
  await using fixture = await createFixture();
  const { saver, put, list, keys } = fixture;
  const held = await admitAndClaim(saver);
  const { threadId, fence } = held;
  // These values are too large to inline, so the head references them as objects.
  await commitSteps(saver, held, 1, 2, 20_000);
  const referenced = await list("data/");
  expect(referenced).toHaveLength(2);
  const orphan = keys.data(threadId, fence.epoch, "orphan");
  await put(orphan);
  expect((await saver.list({ threadId, limit: 10 })).length).toBe(2);
  // The current owner may be about to reference the object.
  expect(await saver.repair({ limit: 10 })).toEqual({ marked: 0, dropped: 0 });
  const next = toHeldClaim(await saver.claim(claimRequest(await requireRun(saver, held.runId))), held.versions);
  expect(await saver.repair({ limit: 10 })).toEqual({ marked: 0, dropped: 1 });
  expect(await list("data/")).toEqual(referenced);
  await commitFinalStep(saver, next);
  expect((await saver.list({ threadId, limit: 10 })).length).toBe(3);
});

test("P12: repair restores a missing live marker, and listings ignore stale markers", async () => {
  await using fixture = await createFixture();
  const { saver, open, list, put, keys } = fixture;
  const record = await admitRun(saver);
  const [marker] = await list("live/");
  const ended = await admitRun(saver);
  await saver.updateRun(ended.spec.runId, endState(ended, "cancelled"));
  await until(async () => (await list("live/")).length === 1, { what: "the finished run's marker to be deleted" });
  // Simulates the markers left by a lost deletion and by an abandoned admission.
  const token = marker!.split("!")[1]!;
  await put(marker!.replace(token, "0000000000000000000000"));
  await put(keys.liveRun("never-admitted", "0000000000000000000000"));
  const { client, bucket } = testBucket.options();
  await client.send(new DeleteObjectCommand({ Bucket: bucket, Key: marker! }));
  await using other = open();
  const queued = async () => (await other.listRuns({ statuses: ["queued"], limit: 10 })).map(({ spec }) => spec.runId);
  expect(await queued()).toEqual([]);
  expect(await other.repair({ limit: 10 })).toMatchObject({ marked: 1 });
  expect(await queued()).toEqual([record.spec.runId]);
});

test("repair paginates over threads", async () => {
  await using fixture = await createFixture();
  const { saver } = fixture;
  for (const threadId of ["a", "b", "c"]) await admitRun(saver, { threadId });
  expect(await saver.repair({ limit: 2 })).toEqual({ after: "b", marked: 0, dropped: 0 });
  expect(await saver.repair({ limit: 2, after: "b" })).toEqual({ marked: 0, dropped: 0 });
});

test("deleting a thread leaves only tombstones and frees its run IDs", async () => {
  await using fixture = await createFixture();
  const { saver, list } = fixture;
  const held = await admitAndClaim(saver, { threadId: "t", runId: "r" });
  await commitSteps(saver, held, 1, 3, 20_000);
  await commitFinalStep(saver, held);
  await saver.deleteThread("t");
  await until(async () => (await list("live/")).length === 0, { what: "the live marker to be deleted" });
  expect((await list()).map((key) => key.split("/").slice(1).join("/"))).toEqual(["agentmatic", "heads/t", "runs/r"]);
  const spec = newSpec({ threadId: "other", runId: "r", inputHash: "another" });
  expect((await saver.admit({ spec, coordinator: null, whenBusy: "reject" })).created).toBe(true);
});

test("P12: a ThreadBusy rejection frees the run ID even if the cached head was stale", async () => {
  await using fixture = await createFixture();
  const { saver, open, list } = fixture;
  await using other = open();
  const threadId = "busy";
  const first = await admitAndClaim(saver, { threadId });
  await commitFinalStep(saver, first);
  // The first saver's cache still shows the thread as free.
  await admitRun(other, { threadId });
  const spec = newSpec({ threadId, inputHash: "one" });
  const admission = saver.admit({ spec, coordinator: null, whenBusy: "reject" });
  await expect(admission).rejects.toMatchObject({ code: "ThreadBusy" });
  expect(await other.getRun(spec.runId)).toBeUndefined();
  expect((await list("live/")).length).toBe(1);
  const another = { spec: { ...spec, inputHash: "two" }, coordinator: null, whenBusy: "enqueue" as const };
  expect((await other.admit(another)).created).toBe(true);
});

test("P12: concurrent retries of an interrupted admission all succeed and keep its run", async () => {
  await using fixture = await createFixture();
  const { saver, open } = fixture;
  const keys = fixture.keys;
  const spec = newSpec({ threadId: "taken-over" });
  // Simulates a crash after the run object was written but before the head was.
  const { client, bucket } = testBucket.options();
  await saver.admit({ spec, coordinator: "c", whenBusy: "enqueue" });
  const half = await client.send(new GetObjectCommand({ Bucket: bucket, Key: keys.run(spec.runId) }));
  const Body = await half.Body!.transformToByteArray();
  for (const key of await fixture.list("heads/"))
    await client.send(new DeleteObjectCommand({ Bucket: bucket, Key: key }));
  await client.send(new PutObjectCommand({ Bucket: bucket, Key: keys.run(spec.runId), Body }));
  const savers = Array.from({ length: 4 }, open);
  const all = await Promise.allSettled(
    savers.map((contender, index) =>
      contender.admit({ spec, coordinator: null, whenBusy: index % 2 === 0 ? "reject" : "enqueue" }),
    ),
  );
  expect(all.map(({ status }) => status)).toEqual(["fulfilled", "fulfilled", "fulfilled", "fulfilled"]);
  const record = await savers[0]!.getRun(spec.runId);
  expect(record).toMatchObject({ ticket: 1, active: true });
  await savers[1]!.claim(claimRequest(record!));
  for (const contender of savers) await contender.close();
});

test("many runs queued on one thread get distinct tickets", async () => {
  await using fixture = await createFixture();
  const { saver } = fixture;
  const specs = Array.from({ length: 260 }, () => newSpec({ threadId: "busy" }));
  const admissions = await Promise.all(
    specs.map((spec) => saver.admit({ spec, coordinator: null, whenBusy: "enqueue" })),
  );
  expect(new Set(admissions.map(({ record }) => record.ticket)).size).toBe(260);
  expect(await saver.listRuns({ threadId: "busy", limit: 1_000 })).toHaveLength(260);
}, 60_000);

test("rejects an oversized commit with its channel and size", async () => {
  await using fixture = await createFixture();
  const held = await admitAndClaim(fixture.saver);
  const commit = nextCommit(held, { values: { small: bytes("x"), film: new Uint8Array(2 * maxEncodedValueBytes) } });
  const [result] = await fixture.saver.commit([commit]);
  expect(result).toMatchObject({
    ok: false,
    error: { code: "StateNotSerializable", details: { path: "film", bytes: expect.any(Number) } },
  });
  expect(result?.ok === false && result.error.message).toContain(String(2 * maxEncodedValueBytes));
});

test("returns a full page of runs even if one is deleted during the read", async () => {
  await using fixture = await createFixture();
  for (const runId of ["r1", "r2", "r3", "r4"])
    await commitFinalStep(fixture.saver, await admitAndClaim(fixture.saver, { threadId: "t", runId }));
  const { client, bucket } = testBucket.options();
  const { prefix } = fixture;
  let deletion: Promise<void> | undefined;
  const send = async (command: GetObjectCommand, options: object) => {
    // The reader has already fetched the head at this point.
    if (command.input.Key === fixture.keys.run("r1")) {
      deletion ??= fixture.saver.deleteRun("r1");
      await deletion;
    }
    return await client.send(command, options);
  };
  await using reader = new S3Saver({ bucket, prefix, client: overrideMethods(client, { send } as never) });
  const page = await reader.listRuns({ threadId: "t", limit: 2 });
  expect(page.map(({ spec }) => spec.runId)).toEqual(["r2", "r3"]);
});

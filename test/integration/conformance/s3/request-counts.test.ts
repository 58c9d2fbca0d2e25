// Counts each operation's requests on a real server. The counts are documented and determine the cost.
import { beforeAll, expect, test } from "vitest";
import { maxInlineBytes } from "../../../../adapters/s3/history/payloads.ts";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import {
  admitAndClaim,
  admitRun,
  bytes,
  claimRequest,
  commitFinalStep,
  commitStep,
  freshId,
  type HeldClaim,
  newSpec,
  taskWrites,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { createBucket, type TestBucket } from "../../../support/s3.ts";

let bucket: TestBucket;
beforeAll(async () => {
  bucket = await createBucket();
}, 60_000);

/** Opens a saver whose `count` returns the requests that some work sends, by command name. */
async function openMeteredSaver(prefix: string) {
  const options = bucket.options();
  let names: string[] = [];
  options.client.middlewareStack.add(
    (next, { commandName = "" }) =>
      (args) => {
        names.push(commandName.replace(/Command$/, ""));
        return next(args);
      },
    { step: "finalizeRequest", name: "counter" },
  );
  const saver = new S3Saver({ ...options, prefix });
  await saver.setup();
  const count = async (work: () => Promise<unknown>): Promise<Record<string, number>> => {
    names = [];
    await work();
    const counts: Record<string, number> = {};
    for (const name of names) counts[name] = (counts[name] ?? 0) + 1;
    return counts;
  };
  return { saver, count };
}

async function commitSteps(saver: S3Saver, held: HeldClaim, steps: number, size = 1_024): Promise<void> {
  for (let step = 0; step < steps; step++) await commitStep(saver, held, { values: { text: bytes("x".repeat(size)) } });
}

test("setup() of an existing store and a heartbeat take a fixed number of requests", async () => {
  const { saver, count } = await openMeteredSaver(freshId("setup"));
  await using _ = saver;
  // The higher count applies to endpoints that compare unquoted ETags, such as Ceph's gateway.
  expect(await count(() => saver.setup())).toBeOneOf(
    [10, 12].map((each) => ({ PutObject: each, GetObject: each, DeleteObject: 2 })),
  );
  await saver.beat("member");
  expect(await count(() => saver.beat("member"))).toEqual({ GetObject: 1, PutObject: 1 });
});

test("an admission takes one read and three writes, and each claim or commit takes one write", async () => {
  const { saver, count } = await openMeteredSaver(freshId("run"));
  await using _ = saver;
  const spec = newSpec();
  expect(await count(() => saver.admit({ spec, coordinator: null, whenBusy: "reject" }))).toEqual({
    GetObject: 1,
    PutObject: 3,
  });
  const record = (await saver.getRun(spec.runId))!;
  let held: HeldClaim | undefined;
  const claim = async () => {
    held = toHeldClaim(await saver.claim(claimRequest(record)));
  };
  expect(await count(claim)).toEqual({ PutObject: 1 });
  expect(await count(() => commitStep(saver, held!))).toEqual({ PutObject: 1 });
  const writes = [taskWrites(held!, "t")];
  expect(await count(() => saver.putWrites([{ fence: held!.fence, writes }]))).toEqual({ PutObject: 1 });
  const { fence, runId } = held!;
  expect(await count(() => saver.renew([{ fence, runId }]))).toEqual({ PutObject: 1 });
  // Closing waits for the background deletion of the run's live marker.
  const end = async () => {
    await commitFinalStep(saver, held!);
    await saver.close();
  };
  expect(await count(end)).toEqual({ PutObject: 1, DeleteObject: 1 });
});

test("claiming an uncached thread takes two reads and one write", async () => {
  const prefix = freshId("other");
  const { saver } = await openMeteredSaver(prefix);
  await using _ = saver;
  const record = await admitRun(saver);
  const other = await openMeteredSaver(prefix);
  await using _other = other.saver;
  await other.saver.head("any");
  expect(await other.count(() => other.saver.claim(claimRequest(record)))).toEqual({ GetObject: 2, PutObject: 1 });
});

test("a 1 KiB superstep takes about one request, however long the thread is", async () => {
  const { saver, count } = await openMeteredSaver(freshId("long"));
  await using _ = saver;
  const held = await admitAndClaim(saver);
  const early = await count(() => commitSteps(saver, held, 100));
  await commitSteps(saver, held, 300);
  const late = await count(() => commitSteps(saver, held, 100));
  for (const counts of [early, late]) {
    expect(Object.keys(counts)).toEqual(["PutObject"]);
    expect(counts.PutObject).toBeLessThanOrEqual(104);
  }
  expect(await count(() => saver.get(held.threadId, ""))).toEqual({ GetObject: 1 });
}, 120_000);

test("a value too large to inline in the head takes one extra request", async () => {
  const { saver, count } = await openMeteredSaver(freshId("big"));
  await using _ = saver;
  const held = await admitAndClaim(saver);
  expect(await count(() => commitSteps(saver, held, 1, maxInlineBytes))).toEqual({ PutObject: 2 });
  const largeWrite = { ...taskWrites(held, "t"), data: new Uint8Array(maxInlineBytes + 1) };
  expect(await count(() => saver.putWrites([{ fence: held.fence, writes: [largeWrite] }]))).toEqual({ PutObject: 2 });
});

test("reading a thread takes a few GET requests, and only listing runs needs a LIST", async () => {
  const prefix = freshId("reads");
  const { saver } = await openMeteredSaver(prefix);
  await using _ = saver;
  const held = await admitAndClaim(saver);
  const { threadId, runId } = held;
  await commitSteps(saver, held, 300);
  const reader = await openMeteredSaver(prefix);
  await using _reader = reader.saver;
  await reader.saver.head("any");
  expect(await reader.count(() => reader.saver.head(threadId))).toEqual({ GetObject: 1 });
  expect(await reader.count(() => reader.saver.getRun(runId))).toEqual({ GetObject: 2 });
  const old = await reader.count(() => reader.saver.get(threadId, "", `${runId}//3`));
  expect(Object.keys(old)).toEqual(["GetObject"]);
  // Page filters have occasional false positives.
  expect(old.GetObject).toBeLessThanOrEqual(4);
  const none = await reader.count(() => reader.saver.get(threadId, "no-such-namespace"));
  expect(none.GetObject).toBeLessThanOrEqual(3);
  const all = await reader.count(() => reader.saver.list({ threadId, limit: 1_000 }));
  expect(Object.keys(all)).toEqual(["GetObject"]);
  expect(all.GetObject).toBeLessThanOrEqual(8);
  const listed = await reader.count(() =>
    reader.saver.listRuns({ statuses: ["queued", "running"], skipQueuedBy: ["line"], limit: 10 }),
  );
  expect(listed.ListObjectsV2).toBe(1);
}, 120_000);

import { expect, test } from "vitest";
import { BucketClient } from "../../../../../adapters/s3/connection/bucket-client.ts";
import { admitRun, replaceHead, StaleReadError, touchThread } from "../../../../../adapters/s3/head/head-changes.ts";
import { HeadStore } from "../../../../../adapters/s3/head/head-store.ts";
import { S3Keys } from "../../../../../adapters/s3/keys.ts";
import { systemPorts } from "../../../../../src/ports.ts";
import { newSpec } from "../../../../../src/testing/conformance/fixtures.ts";
import { FakeS3Server } from "../../../../support/s3/s3-fake-server.ts";
import { clientOf } from "../../../../support/s3.ts";

function openHeadStore({ endpoint }: FakeS3Server): HeadStore {
  const url = new URL(endpoint);
  [url.username, url.password] = ["key", "secret"];
  const network = { bucket: "b", client: clientOf(url), connections: 8, timeoutMs: 1_000, ports: systemPorts };
  return new HeadStore({
    client: new BucketClient(network),
    keys: new S3Keys(""),
    ports: systemPorts,
    settleRuns: async () => {},
  });
}

function admission(threadId: string) {
  const spec = newSpec({ threadId });
  return admitRun({ spec, token: spec.runId, life: 1, coordinator: null, whenBusy: "enqueue", since: 1 });
}

test("applies concurrent changes in order with a single write", async () => {
  await using server = await FakeS3Server.open();
  const heads = openHeadStore(server);
  let writes = 0;
  server.onRequest = ({ method }) => {
    if (method === "PUT") writes += 1;
  };
  const views = await Promise.all(Array.from({ length: 50 }, () => heads.change("t", admission("t"))));
  expect(views.map(({ ticket }) => ticket)).toEqual(Array.from({ length: 50 }, (_, index) => index + 1));
  expect(writes).toBe(1);
});

test("P23: replaceHead fails if the head changed after it was read, even within the same write", async () => {
  await using server = await FakeS3Server.open();
  const heads = openHeadStore(server);
  await heads.change("t", admission("t"));
  const read = (await heads.read("t"))!;
  const emptied = { ...read, touchedMs: 7 };
  const [touched, replaced] = await Promise.allSettled([
    heads.change("t", touchThread(Number.MAX_SAFE_INTEGER)),
    heads.change("t", replaceHead(read, emptied)),
  ]);
  expect(touched.status).toBe("fulfilled");
  expect(replaced).toMatchObject({ status: "rejected", reason: expect.any(StaleReadError) });
  expect((await heads.read("t"))?.touchedMs).toBe(Number.MAX_SAFE_INTEGER);
  const now = (await heads.read("t"))!;
  const both = await Promise.allSettled([
    heads.change("t", replaceHead(now, { ...now, touchedMs: 1 })),
    heads.change("t", replaceHead(now, { ...now, touchedMs: 2 })),
  ]);
  expect(both.map(({ status }) => status)).toEqual(["fulfilled", "rejected"]);
  expect((await heads.read("t"))?.touchedMs).toBe(1);
});

test("P22: every head body is unique, so an ETag never repeats", async () => {
  await using server = await FakeS3Server.open();
  const [a, b] = [openHeadStore(server), openHeadStore(server)];
  await a.change("t", admission("t"));
  const bodies = new Set<string>();
  for (let round = 0; round < 40; round++) {
    const read = (await b.read("t"))!;
    await (round % 2 === 0 ? a : b).change("t", replaceHead(read, { ...read, touchedMs: round % 3 }));
    bodies.add(server.objects.get("/b/heads/t")!.toString("latin1"));
  }
  expect(bodies.size).toBe(40);
});

test("retries a change against the stored head when it fails on the cached one", async () => {
  await using server = await FakeS3Server.open();
  const [a, b] = [openHeadStore(server), openHeadStore(server)];
  await a.change("t", admission("t"));
  const seen = (await a.read("t"))!;
  await b.change("t", touchThread(Number.MAX_SAFE_INTEGER));
  // The cache of `a` still has the head from before that change.
  const change = a.change("t", (thread) => {
    if (thread!.touchedMs !== Number.MAX_SAFE_INTEGER) throw new Error("old");
    return { thread, result: "seen" };
  });
  expect(await change).toBe("seen");
  await expect(a.change("t", replaceHead(seen, seen))).rejects.toBeInstanceOf(StaleReadError);
});

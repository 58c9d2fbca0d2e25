// Counts the requests and bytes of pauses and messages, which determine their cost.
import { expect, test } from "vitest";
import type { S3Saver } from "../../../../adapters/s3/mod.ts";
import { maxUnconsumedMessages } from "../../../../src/run/store/wait-store-interface.ts";
import { admitAndClaim, admitRun, bytes, claimRequest } from "../../../../src/testing/conformance/fixtures.ts";
import {
  admitAndPause,
  consume,
  message,
  nowMs,
  pauseRun,
  wakeRequest,
} from "../../../../src/testing/conformance/wait-fixtures.ts";
import { type BucketRequest, ObservedBucket } from "./observed-bucket.ts";

async function openMetered(bucket: ObservedBucket) {
  let requests: BucketRequest[] = [];
  const saver = bucket.open((request, send) => {
    requests.push(request);
    return send();
  });
  await saver.identity();
  /** Leaves out deletions, which are free and mostly run in the background. */
  const record = async (work: (saver: S3Saver) => Promise<unknown>): Promise<BucketRequest[]> => {
    requests = [];
    await work(saver);
    return requests.filter(({ name }) => !name.startsWith("Delete"));
  };
  return { saver, record };
}

const summarize = (requests: BucketRequest[]) => requests.map(({ name, key }) => `${name} ${key.split("/")[0]}`.trim());

test("a pause, a message and a wake-up each write a marker and the head, and an idle poll is one listing", async () => {
  const { saver, record } = await openMetered(await ObservedBucket.create());
  const claimer = { owner: "worker", nonce: "nonce", names: ["chat"] };
  const wake = () => saver.waits.wake(wakeRequest({ claimer }));
  const held = await admitAndClaim(saver);
  const pause = () => pauseRun(saver, held, { dueMs: nowMs + 1, topics: ["paid"], claimableAs: "chat" });
  const send = (topic: string) => () => saver.waits.send(message(held.threadId, topic, { topic }));
  expect(summarize(await record(wake))).toEqual(["ListObjectsV2"]);
  expect(summarize(await record(pause))).toEqual(["PutObject due", "PutObject heads"]);
  expect(summarize(await record(wake))).toEqual(["ListObjectsV2"]);
  expect(summarize(await record(send("other")))).toEqual(["PutObject heads"]);
  expect(summarize(await record(send("paid")))).toEqual(["PutObject due", "PutObject heads"]);
  expect(summarize(await record(wake))).toEqual(["ListObjectsV2", "PutObject live", "PutObject heads"]);
});

test("a claim has the mail of a thread without messages, so that its caller need not read it", async () => {
  const saver = (await ObservedBucket.create()).open();
  expect((await saver.claim(claimRequest(await admitRun(saver)))).mail).toEqual({ seen: 0, messages: [] });
});

test("sending and consuming a message write a bounded amount, whatever the backlog", async () => {
  const bucket = await ObservedBucket.create();
  const { saver, record } = await openMetered(bucket);
  const held = await admitAndClaim(saver, { threadId: "t" });
  const keys = Array.from({ length: maxUnconsumedMessages }, (_, index) => `k${index}`);
  const data = bytes("x".repeat(1_000));
  const expectBounded = (requests: BucketRequest[], maxPages: number) => {
    const pages = requests.filter(({ key }) => key.includes("/mail/"));
    expect(pages.length).toBeLessThanOrEqual(maxPages);
    expect(Math.max(...requests.map((request) => request.bytes))).toBeLessThan(80_000);
  };
  for (const key of keys.slice(1)) expectBounded(await record(() => saver.waits.send(message("t", key, { data }))), 2);
  const cold = await openMetered(bucket);
  expectBounded(await cold.record((other) => other.waits.send(message("t", "k0", { data }))), 4);
  for (const key of keys.slice(0, 700)) expectBounded(await record(() => consume(saver, held, [{ key }])), 4);

  // Pages that are nearly empty are merged, and old keys are forgotten.
  const most = keys.slice(700).flatMap((key, index) => (index % 50 === 0 ? [] : [{ key }]));
  await consume(saver, held, most);
  await Promise.all([saver.close(), cold.saver.close()]);
  expect((await bucket.keys("data/t/mail/")).length).toBeLessThanOrEqual(5);
});

test("paused runs that have released their thread do not stay in its head", async () => {
  const { record } = await openMetered(await ObservedBucket.create());
  const requests = await record(async (saver) => {
    for (let count = 0; count < 300; count++)
      await admitAndPause(saver, { dueMs: nowMs, holdsThread: false }, { threadId: "t" });
  });
  expect(Math.max(...requests.map((request) => request.bytes))).toBeLessThan(40_000);
});

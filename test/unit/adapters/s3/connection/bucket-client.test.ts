// Tests request timeouts and retries in virtual time.
import type { S3Client } from "@aws-sdk/client-s3";
import { expect, test } from "vitest";
import { BucketClient } from "../../../../../adapters/s3/connection/bucket-client.ts";
import { sleep } from "../../../../../src/ports.ts";
import { virtualPorts } from "../../../../../src/testing/virtual-clock.ts";
import { MemoryBucket } from "../../../../support/s3/s3-memory-bucket.ts";

const timeoutMs = 1_000;
const codeOf = (call: Promise<unknown>) =>
  call.then(
    () => "answered",
    ({ code }) => code,
  );

/** Creates a client with two connections, and preloads the SDK because that takes real time. */
async function setUp() {
  const ports = virtualPorts();
  const fixture = { requests: 0, respond: async (): Promise<unknown> => ({ ETag: "tag" }) };
  const send = () => {
    fixture.requests += 1;
    return fixture.respond();
  };
  const client = new BucketClient({
    bucket: "runs",
    client: { send } as unknown as S3Client,
    connections: 2,
    timeoutMs,
    ports,
  });
  await client.get("key");
  fixture.requests = 0;
  const getMany = (count: number) => Promise.all(Array.from({ length: count }, () => codeOf(client.get("key"))));
  return Object.assign(fixture, { ports, clock: ports.clock, client, getMany });
}

test("all queued calls time out when the endpoint hangs and ignores abort signals", async () => {
  const fixture = await setUp();
  fixture.respond = () => new Promise(() => {});
  expect(new Set(await fixture.clock.settle(fixture.getMany(100)))).toEqual(new Set(["Unavailable"]));
  expect(fixture.clock.monotonicMs()).toBeLessThan(10 * timeoutMs);
});

test("retries a connection reset immediately once, then backs off", async () => {
  const fixture = await setUp();
  const times: number[] = [];
  fixture.respond = () => {
    times.push(fixture.clock.monotonicMs());
    return Promise.reject(Object.assign(new Error("socket hang up"), { code: "ECONNRESET" }));
  };
  expect(await fixture.clock.settle(fixture.getMany(1))).toEqual(["Unavailable"]);
  expect(times.slice(1).map((ms, before) => ms > times[before]!)).toEqual([false, true, true]);
});

test("does not time out calls in a queue that makes progress, even after an earlier timeout", async () => {
  const fixture = await setUp();
  fixture.respond = () => new Promise(() => {});
  await fixture.clock.settle(fixture.getMany(1));
  fixture.requests = 0;
  fixture.respond = () => sleep(fixture.ports.timers, timeoutMs / 2).then(() => ({ ETag: "tag" }));
  expect(new Set(await fixture.clock.settle(fixture.getMany(100)))).toEqual(new Set(["answered"]));
  expect(fixture.requests).toBe(100);
});

test("a few hung requests do not fail the calls queued behind them", async () => {
  const fixture = await setUp();
  fixture.respond = () =>
    fixture.requests % 20 === 0
      ? new Promise(() => {})
      : sleep(fixture.ports.timers, timeoutMs / 10).then(() => ({ ETag: "tag" }));
  expect(new Set(await fixture.clock.settle(fixture.getMany(200)))).toEqual(new Set(["answered"]));
  expect(fixture.requests).toBeLessThan(220);
});

test("fails a delete that S3 does not confirm", async () => {
  const fixture = await setUp();
  fixture.respond = async () => ({ $metadata: { httpStatusCode: 200 } });
  for (const keys of [["a"], ["a", "b"]])
    expect(await fixture.clock.settle(codeOf(fixture.client.delete(keys)))).toBe("Unavailable");
});

test("close() aborts in-flight calls and does not send queued ones", async () => {
  const fixture = await setUp();
  fixture.respond = () => new Promise(() => {});
  const calls = fixture.getMany(10);
  await fixture.clock.advance(1);
  await fixture.client.close();
  expect(new Set(await calls)).toEqual(new Set(["Unavailable"]));
  expect([fixture.requests, fixture.clock.pending]).toEqual([2, 0]);
});

test("extends the download timeout for a large object", async () => {
  const fixture = await setUp();
  const transformToByteArray = () => sleep(fixture.ports.timers, 3 * timeoutMs).then(() => new Uint8Array(0));
  fixture.respond = async () => ({ ETag: "tag", ContentLength: 3 * 2 ** 20, Body: { transformToByteArray } });
  expect(await fixture.clock.settle(fixture.getMany(1))).toEqual(["answered"]);
});

test("continues listing after a short page", async () => {
  const objects = new MemoryBucket();
  objects.maxPageSize = 3;
  const client = new BucketClient({
    bucket: "runs",
    client: objects.client(),
    connections: 2,
    timeoutMs,
    ports: virtualPorts(),
  });
  for (const key of "abcdefghij") await client.put(key, new Uint8Array(0));
  const keys = async (limit: number) => (await client.list("", limit, "a")).map(({ key }) => key).join("");
  expect([await keys(100), await keys(7)]).toEqual(["bcdefghij", "bcdefgh"]);
});

// Tests the write race that setup() uses to check an endpoint's conditional writes, in virtual time.
import type { PutObjectCommand, S3Client } from "@aws-sdk/client-s3";
import { expect, test } from "vitest";
import { BucketClient } from "../../../../../adapters/s3/connection/bucket-client.ts";
import { probeConditionalWrites } from "../../../../../adapters/s3/connection/conditional-write-probe.ts";
import { sleep } from "../../../../../src/ports.ts";
import { virtualPorts } from "../../../../../src/testing/virtual-clock.ts";
import { errorWith } from "../../../../support/error-matchers.ts";
import { MemoryBucket } from "../../../../support/s3/s3-memory-bucket.ts";

interface Endpoint {
  /** The endpoint ignores this condition if the key was written less than `requestMs` ago. */
  readonly racy?: "IfNoneMatch" | "IfMatch";
  /** The status that a losing write gets. Defaults to 412. */
  readonly loser?: number;
  /** The number of initial racing writes that get a 503. */
  readonly busy?: number;
}

const requestMs = 20;
const connectMs = 60;

const failure = (httpStatusCode: number) => Object.assign(new Error(), { $metadata: { httpStatusCode } });

/** Returns the probe's verdict and the leftover objects. Like MinIO, the endpoint disconnects after a rejection. */
async function runProbe({ racy, loser = 412, busy = 0 }: Endpoint): Promise<[verdict: unknown, leftovers: string[]]> {
  const ports = virtualPorts();
  const bucket = new MemoryBucket();
  const direct = bucket.client();
  const writtenMs = new Map<unknown, number>();
  let [idleConnections, busyLeft] = [0, busy];
  const respond = async (command: PutObjectCommand) => {
    const { Key, Body } = command.input;
    const isRacer = Body !== undefined && new TextDecoder().decode(Body as Uint8Array).includes("racer");
    if (!isRacer) return await direct.send(command);
    if (busyLeft-- > 0) throw failure(503);
    const nowMs = ports.clock.monotonicMs();
    if (racy && nowMs - (writtenMs.get(Key) ?? 0) < requestMs) delete command.input[racy];
    const written = await direct.send(command).catch(() => Promise.reject(failure(loser)));
    writtenMs.set(Key, nowMs);
    return written;
  };
  const send = async (command: PutObjectCommand) => {
    if (idleConnections > 0) idleConnections--;
    else await sleep(ports.timers, connectMs);
    await sleep(ports.timers, requestMs);
    try {
      return await respond(command).finally(() => idleConnections++);
    } catch (thrown) {
      if (command.input.Body !== undefined) idleConnections--;
      throw thrown;
    }
  };
  const client = new BucketClient({
    bucket: "runs",
    client: { send } as unknown as S3Client,
    connections: 8,
    timeoutMs: 1_000,
    ports,
  });
  const verdict = probeConditionalWrites(client, "probe", "the store").then(
    () => "accepted",
    (thrown: unknown) => thrown,
  );
  return [await ports.settle(verdict), bucket.bodies];
}

test.each<[string, Endpoint]>([
  ["If-None-Match: *", { racy: "IfNoneMatch" }],
  ["If-Match", { racy: "IfMatch" }],
  ["If-None-Match: *", { racy: "IfNoneMatch", busy: 2 }],
  ["If-None-Match: *", { racy: "IfNoneMatch", busy: 6 }],
])("P22: detects a non-atomic %s even when connecting takes longer than a write: %o", async (name, endpoint) => {
  const [verdict, leftovers] = await runProbe(endpoint);
  const reason = endpoint.racy === "IfMatch" ? "if-match-not-atomic" : "if-none-match-not-atomic";
  expect(verdict).toEqual(errorWith("FailedPrecondition", { reason }, name));
  expect(leftovers).toEqual([]);
});

test.each<Endpoint>([{}, { loser: 409 }, { loser: 429 }, { loser: 500 }, { busy: 5 }])(
  "P22: accepts an endpoint with exactly one winner: %o",
  async (endpoint) => expect(await runProbe(endpoint)).toEqual(["accepted", []]),
);

test("P22: fails with Unavailable if the racing writes never get through", async () => {
  expect(await runProbe({ racy: "IfMatch", busy: 1_000 })).toEqual([errorWith("Unavailable"), []]);
});

import type { S3Client } from "@aws-sdk/client-s3";
import { expect, test } from "vitest";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import { admitRun } from "../../../../src/testing/conformance/fixtures.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { MemoryBucket } from "../../../support/s3/s3-memory-bucket.ts";

test.for([
  ["wiped", errorWith("FailedPrecondition", { reason: "not-set-up" })],
  ["replaced", errorWith("Unavailable", { reason: "store-replaced" })],
] as const)("rejects a %s store until the original is back or setup() is called", async ([change, error]) => {
  const [original, other] = [new MemoryBucket(), new MemoryBucket()];
  await using otherSaver = new S3Saver({ bucket: "runs", client: other.client() });
  if (change === "replaced") await otherSaver.setup();
  const otherObjects = other.bodies;
  let bucket = original;
  const client = { send: (command: never) => bucket.client().send(command) } as S3Client;
  await using saver = new S3Saver({ bucket: "runs", client });
  await saver.setup();
  await admitRun(saver, { runId: "run" });

  bucket = other;
  await expect(saver.identity()).rejects.toThrow(error);
  await expect(admitRun(saver)).rejects.toThrow(error);
  await expect(saver.setRegion("eu-west-1")).rejects.toThrow(error);
  expect(other.bodies).toEqual(otherObjects);

  bucket = original;
  expect(await saver.getRun("run")).toMatchObject({ spec: { runId: "run" } });

  bucket = other;
  await saver.setup();
  expect(await saver.getRun("run")).toBeUndefined();
});

import { expect, test } from "vitest";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import { admitAndClaim, commitFinalStep } from "../../../../src/testing/conformance/fixtures.ts";
import { MemoryBucket } from "../../../support/s3/s3-memory-bucket.ts";

const personalFields = {
  caller: "personal-caller",
  key: "personal-key",
  correlationId: "personal-correlation",
  inputHash: "personal-hash",
  metadata: '{"email":"personal-metadata"}',
  terms: "personal-terms",
};

test.for(["deleteThread", "deleteRun"] as const)("%s leaves no personal data in a run's tombstone", async (method) => {
  const bucket = new MemoryBucket();
  await using saver = new S3Saver({ bucket: "runs", client: bucket.client() });
  await saver.setup();
  const ids = { threadId: "thread", runId: "run" };
  await commitFinalStep(saver, await admitAndClaim(saver, { ...ids, ...personalFields }));
  const personalData = () => bucket.bodies.flatMap((body) => body.match(/personal-\w+/g) ?? []);
  expect(personalData()).toHaveLength(Object.keys(personalFields).length);

  await saver[method](method === "deleteThread" ? ids.threadId : ids.runId);
  expect(personalData()).toEqual([]);
  await admitAndClaim(saver, ids);
  expect(await saver.getRun(ids.runId)).toMatchObject({ state: { status: "running" } });
});

// Opens S3 stores from a URL or the environment, in which case the saver creates its own client.

import { afterEach, beforeAll, beforeEach, expect, test, vi } from "vitest";
import { openStore } from "../../../../adapters/open-store/open-store-from-url.ts";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import { storeFormat } from "../../../../src/storage/checkpoint/store-format.ts";
import { admitAndClaim, admitRun, commitFinalStep, commitStep } from "../../../../src/testing/conformance/fixtures.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { createBucket, sharedUrl, type TestBucket } from "../../../support/s3.ts";

let testBucket: TestBucket;
let server: URL;
beforeAll(async () => {
  testBucket = await createBucket();
  server = new URL(process.env.AGENTMATIC_TEST_S3 ?? (await sharedUrl()));
}, 60_000);

beforeEach(() => {
  vi.stubEnv("AWS_ACCESS_KEY_ID", server.username);
  vi.stubEnv("AWS_SECRET_ACCESS_KEY", server.password);
});
afterEach(() => {
  vi.unstubAllEnvs();
});

test("--store s3://… takes the endpoint, path style and residency from the URL", async () => {
  const query = `endpoint=${testBucket.endpoint}&path_style=true&agentmatic_region=eu-west-1&agentmatic_zone=eu`;
  const store = await openStore(`s3://${testBucket.bucket}/by-url?${query}`);
  await store.setup();
  expect(await store.identity()).toMatchObject({ region: "eu-west-1", zone: "eu", format: storeFormat });
  const held = await admitAndClaim(store, { threadId: "eu::t", runId: "eu::r" });
  await commitStep(store, held);
  await commitFinalStep(store, held);
  await store.close();
  await expect(store.head("eu::t")).rejects.toMatchObject({ code: "Unavailable" });
  const again = await openStore(`s3://${testBucket.bucket}/by-url?${query}`);
  expect((await again.head("eu::t"))?.seq).toBe(2);
  await again.close();
});

test("--store s3: and fromEnv() take bucket, prefix and endpoint from the environment", async () => {
  vi.stubEnv("AGENTMATIC_S3_BUCKET", testBucket.bucket);
  vi.stubEnv("AGENTMATIC_S3_PREFIX", "by-env");
  vi.stubEnv("AGENTMATIC_S3_PATH_STYLE", "true");
  vi.stubEnv("AWS_ENDPOINT_URL", testBucket.endpoint);
  await using saver = S3Saver.fromEnv();
  await saver.setup();
  const record = await admitRun(saver);
  const store = await openStore("s3:");
  expect(await store.getRun(record.spec.runId)).toEqual(record);
  await store.close();
});

test("reports invalid settings, a missing bucket and bad credentials", async () => {
  await expect(openStore("s3://bucket?nope=1&secret=x")).rejects.toMatchObject({
    code: "InvalidArgument",
    details: { field: "--store" },
    message: expect.stringContaining("nope"),
  });
  await expect(openStore("s3:")).rejects.toThrow(invalidField("--store", "AGENTMATIC_S3_BUCKET"));
  const query = `endpoint=${testBucket.endpoint}&path_style=true`;
  const missing = await openStore(`s3://no-such-bucket-here?${query}`);
  await expect(missing.setup()).rejects.toThrow(errorWith("FailedPrecondition", { status: 404 }));
  await missing.close();
  vi.stubEnv("AWS_SECRET_ACCESS_KEY", "wrong");
  const unauthorized = await openStore(`s3://${testBucket.bucket}?${query}`);
  await expect(unauthorized.setup()).rejects.toMatchObject({ code: "PermissionDenied" });
  await unauthorized.close();
});

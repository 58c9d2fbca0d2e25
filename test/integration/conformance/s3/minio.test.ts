/** P22, P23 on MinIO, which maps keys to file paths and accepts `If-Match` on a missing key. */
import { afterAll, beforeAll } from "vitest";
import { deltaCases } from "../../../../src/testing/conformance/cases/channel-deltas.ts";
import { idCases } from "../../../../src/testing/conformance/cases/id-validation.ts";
import { memberCases } from "../../../../src/testing/conformance/cases/member-heartbeats.ts";
import { setupCases } from "../../../../src/testing/conformance/cases/store-setup.ts";
import { saverCases } from "../../../../src/testing/mod.ts";
import { startMinio } from "../../../support/s3/minio.ts";
import { createBucket, type S3Server, type TestBucket } from "../../../support/s3.ts";
import { isLong, sampled } from "../../../support/seed.ts";
import { runSuite } from "../run-suite.ts";
import { contextOn } from "../s3.ts";

let server: S3Server | undefined;
let bucket: TestBucket;

beforeAll(async () => {
  server = await startMinio();
  bucket = await createBucket(server.url);
}, 60_000);
afterAll(() => server?.stop());

// The store cases always run, because MinIO differs from Ceph's gateway on IDs and members.
const alwaysRun = [...setupCases, ...memberCases, ...idCases];
// The delta cases make over a thousand commits and use no other kind of request, so only long runs repeat them here.
const others = saverCases.filter(
  (testCase) => !alwaysRun.includes(testCase) && (isLong || !deltaCases.includes(testCase)),
);
runSuite("s3 saver on MinIO", async () => contextOn(bucket), undefined, [...alwaysRun, ...sampled(others, 8)]);

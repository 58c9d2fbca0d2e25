import { S3Client } from "@aws-sdk/client-s3";
import { expect, onTestFinished, test } from "vitest";
import { toSaverError } from "../../../../../adapters/s3/connection/errors.ts";
import { S3Saver } from "../../../../../adapters/s3/mod.ts";
import { errorWith } from "../../../../support/error-matchers.ts";
import { refusingAddress } from "../../../../support/network/unreachable.ts";

test("names the system error of a refused connection", async () => {
  const client = new S3Client({
    endpoint: `http://${refusingAddress}`,
    region: "us-east-1",
    credentials: { accessKeyId: "test", secretAccessKey: "test" },
    maxAttempts: 1,
  });
  onTestFinished(() => client.destroy());
  await using saver = new S3Saver({ bucket: "runs", client });
  await expect(saver.setup()).rejects.toThrow(errorWith("Unavailable", {}, "ECONNREFUSED"));
});

test.for(["ENOTFOUND", "DEPTH_ZERO_SELF_SIGNED_CERT"])("names %s but not the host, also if fetch wraps it", (code) => {
  const cause = Object.assign(new Error("private-host"), { code });
  for (const thrown of [cause, new TypeError("fetch failed", { cause })]) {
    const error = toSaverError(thrown, "GET");
    expect(error).toEqual(errorWith("Unavailable", {}, code));
    expect(error.message).not.toContain("private-host");
  }
});

test("names the settings to use if the SDK finds no region", () => {
  const error = toSaverError(new Error("Region is missing"), "PUT");
  expect(error).toEqual(errorWith("Unavailable", {}, "AWS_REGION", "bucketRegion"));
});

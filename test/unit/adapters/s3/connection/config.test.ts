import { expect, test } from "vitest";
import {
  checkBucket,
  checkEndpoint,
  checkPrefix,
  fromEnvironment,
  parseUrl,
} from "../../../../../adapters/s3/connection/config.ts";
import { S3Saver } from "../../../../../adapters/s3/mod.ts";
import { invalidField } from "../../../../support/error-matchers.ts";

test("parses the bucket, prefix, endpoint, addressing style and residency from a URL", () => {
  expect(parseUrl("s3://runs")).toEqual({ bucket: "runs" });
  const query =
    "endpoint=https://host:9000&path_style=true&bucket_region=auto&agentmatic_region=eu-west-1&agentmatic_zone=eu";
  expect(parseUrl(`s3://runs/prod/agents?${query}`)).toEqual({
    bucket: "runs",
    prefix: "prod/agents",
    endpoint: "https://host:9000",
    forcePathStyle: true,
    bucketRegion: "auto",
    region: "eu-west-1",
    zone: "eu",
  });
});

test.each([
  ["s3://", "s3://bucket/prefix"],
  ["https://bucket/x", "s3://bucket/prefix"],
  ["s3://key:secret@bucket/x", "s3://bucket/prefix"],
  ["s3://bucket?path_style=yes", "path_style"],
  ["s3://bucket?regoin=eu", '"regoin"'],
  ["s3://bucket/%", "%"],
])("rejects %s", (url, text) => {
  expect(() => parseUrl(url)).toThrow(invalidField("url", text));
});

test("rejects invalid prefixes, buckets and endpoints without revealing credentials", () => {
  for (const prefix of ["", "a", "a/b", "a/b/", "a.b_c-d"]) expect(() => checkPrefix(prefix)).not.toThrow();
  for (const prefix of ["/a", "a//b", "..", "a/../b", "é", "x".repeat(129)])
    expect(() => checkPrefix(prefix)).toThrow(invalidField("prefix"));
  for (const bucket of ["", "a", "a b", "-a"]) expect(() => checkBucket(bucket)).toThrow(invalidField("bucket"));
  expect(() => checkBucket("runs--euw1-az1--x-s3")).toThrow(invalidField("bucket", "S3 Express"));
  expect(() => checkEndpoint("ftp://host")).toThrow(invalidField("endpoint"));
  const withCredentials = () => checkEndpoint("https://key:secret@host");
  expect(withCredentials).toThrow(invalidField("endpoint", "AWS_ACCESS_KEY_ID"));
  expect(withCredentials).not.toThrow("secret");
});

test("reads its options from the AGENTMATIC_S3_ and AWS_ variables", () => {
  expect(() => fromEnvironment({})).toThrow(invalidField("AGENTMATIC_S3_BUCKET"));
  const env = { AGENTMATIC_S3_BUCKET: "runs", AGENTMATIC_S3_PREFIX: "a", AGENTMATIC_S3_PATH_STYLE: "true" };
  expect(fromEnvironment(env)).toEqual({ bucket: "runs", prefix: "a", forcePathStyle: true });
  const aws = { AWS_ENDPOINT_URL: "http://a", AWS_ENDPOINT_URL_S3: "http://b", AWS_REGION: "auto" };
  expect(fromEnvironment({ ...env, ...aws })).toMatchObject({ endpoint: "http://b", bucketRegion: "auto" });
  expect(() => fromEnvironment({ ...env, AGENTMATIC_S3_PATH_STYLE: "1" })).toThrow(
    invalidField("AGENTMATIC_S3_PATH_STYLE"),
  );
});

test("the constructor rejects invalid options and names the field", () => {
  expect(() => new S3Saver({ bucket: "" })).toThrow(invalidField("bucket"));
  expect(() => new S3Saver({ bucket: "runs", connections: 0 })).toThrow(invalidField("connections"));
  expect(() => new S3Saver({ bucket: "runs", timeoutMs: 0.5 })).toThrow(invalidField("timeoutMs"));
  expect(() => new S3Saver({ bucket: "runs", zone: "EU" })).toThrow(invalidField("zone"));
  expect(() => new S3Saver({ bucket: "runs", region: "eu west" })).toThrow(invalidField("region"));
});

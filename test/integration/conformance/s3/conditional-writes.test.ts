// setup() probes the endpoint's conditional writes before the saver relies on them.
import { expect, test } from "vitest";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { FakeS3Server, type S3Quirks } from "../../../support/s3/s3-fake-server.ts";
import { clientOf } from "../../../support/s3.ts";

function saverOn({ endpoint }: FakeS3Server): S3Saver {
  const url = new URL(endpoint);
  [url.username, url.password] = ["key", "secret"];
  return new S3Saver({ bucket: "runs", client: clientOf(url) });
}

test.each<[string, S3Quirks]>([
  ["if-none-match-ignored", { ignoresIfNoneMatch: true }],
  ["if-match-ignored", { ignoresIfMatch: true }],
  ["if-match-rejected", { refusesIfMatch: true }],
  ["if-none-match-not-atomic", { checksAhead: "if-none-match" }],
  ["if-match-not-atomic", { checksAhead: "if-match" }],
])("P22: setup() rejects an unsafe endpoint (%s) and cleans up", async (reason, quirks) => {
  await using server = await FakeS3Server.open(quirks);
  await using saver = saverOn(server);
  const error = await saver.setup().then(
    () => undefined,
    (thrown: unknown) => thrown,
  );
  expect(AgentmaticError.is(error, "FailedPrecondition")).toBe(true);
  expect(error).toMatchObject({ details: { reason } });
  expect((error as Error).message).toContain("runs");
  expect([...server.objects.keys()]).toEqual([]);
});

test("P22: the concurrency probe uses the endpoint's ETag format", async () => {
  await using server = await FakeS3Server.open({ etags: "bare", checksAhead: "if-match" });
  await using saver = saverOn(server);
  await expect(saver.setup()).rejects.toThrow(errorWith("FailedPrecondition", { reason: "if-match-not-atomic" }));
});

test.each(["bare", "quoted"] as const)(
  "P22: setup() accepts an endpoint that compares %s ETags, and records that for other clients",
  async (etags) => {
    await using server = await FakeS3Server.open({ etags });
    await using first = saverOn(server);
    await first.setup();
    expect([...server.objects.keys()]).toEqual(["/runs/agentmatic"]);
    expect(await first.beat("m")).toBe(1);
    await using second = saverOn(server);
    // The second client reads the format object instead of probing again.
    expect(await second.beat("m")).toBe(2);
    expect(await first.beat("m")).toBe(3);
  },
);

test("rejects a store that is not set up", async () => {
  await using server = await FakeS3Server.open();
  await using saver = saverOn(server);
  await expect(saver.identity()).rejects.toThrow(errorWith("FailedPrecondition", { reason: "not-set-up" }));
  await expect(saver.getRun("r")).rejects.toThrow(errorWith("FailedPrecondition", { reason: "not-set-up" }));
});

test("rejects a region that differs from the store's, and defaults to the stored one", async () => {
  await using server = await FakeS3Server.open();
  const url = new URL(server.endpoint);
  await using saver = new S3Saver({ bucket: "runs", client: clientOf(url), zone: "eu", region: "eu-west-1" });
  await saver.setup();
  await using other = new S3Saver({ bucket: "runs", client: clientOf(url), region: "us-east-1" });
  await expect(other.setup()).rejects.toThrow(
    errorWith("FailedPrecondition", { field: "region", stored: "eu-west-1", given: "us-east-1" }),
  );
  await using same = new S3Saver({ bucket: "runs", client: clientOf(url) });
  expect(await same.identity()).toMatchObject({ zone: "eu", region: "eu-west-1" });
});

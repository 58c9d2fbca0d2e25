// setup() probes the endpoint's conditional writes before the saver relies on them.
import { expect, test } from "vitest";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import { clientOf } from "../../../support/s3.ts";
import { FakeS3Server, type S3Quirks } from "../../../support/s3-fake-server.ts";

function saverOn({ endpoint }: FakeS3Server): S3Saver {
  const url = new URL(endpoint);
  [url.username, url.password] = ["key", "secret"];
  return new S3Saver({ bucket: "runs", client: clientOf(url) });
}

test.each<[string, S3Quirks]>([
  ["overwrites an object in spite of If-None-Match: *", { ignoresIfNoneMatch: true }],
  ["overwrites an object in spite of If-Match with another ETag", { ignoresIfMatch: true }],
  ["rejects If-Match with the object's own ETag", { refusesIfMatch: true }],
  ["accepts several concurrent writes with If-None-Match: *", { checksAhead: "if-none-match" }],
  ["accepts several concurrent writes with If-Match", { checksAhead: "if-match" }],
])("P22: setup() rejects an endpoint that %s, and cleans up", async (failing, habits) => {
  await using double = await FakeS3Server.open(habits);
  await using saver = saverOn(double);
  const error = await saver.setup().then(
    () => undefined,
    (thrown: unknown) => thrown,
  );
  expect(AgentmaticError.is(error, "FailedPrecondition")).toBe(true);
  expect((error as Error).message).toContain(failing);
  expect((error as Error).message).toContain("S3 bucket runs");
  expect([...double.objects.keys()]).toEqual([]);
});

test("P22: the concurrency probe uses the endpoint's ETag format", async () => {
  await using double = await FakeS3Server.open({ etags: "bare", checksAhead: "if-match" });
  await using saver = saverOn(double);
  await expect(saver.setup()).rejects.toThrow("concurrent writes with If-Match");
});

test.each(["bare", "quoted"] as const)(
  "P22: setup() accepts an endpoint that compares %s ETags, and records that for other clients",
  async (etags) => {
    await using double = await FakeS3Server.open({ etags });
    await using first = saverOn(double);
    await first.setup();
    expect([...double.objects.keys()]).toEqual(["/runs/agentmatic"]);
    expect(await first.beat("m")).toBe(1);
    await using second = saverOn(double);
    // The second client reads the format object instead of probing again.
    expect(await second.beat("m")).toBe(2);
    expect(await first.beat("m")).toBe(3);
  },
);

test("rejects a store that is not set up", async () => {
  await using double = await FakeS3Server.open();
  await using saver = saverOn(double);
  await expect(saver.identity()).rejects.toThrow("S3 bucket runs: is not set up: call setup() once");
  await expect(saver.getRun("r")).rejects.toThrow("is not set up");
});

test("rejects a region that differs from the store's, and defaults to the stored one", async () => {
  await using double = await FakeS3Server.open();
  const url = new URL(double.endpoint);
  await using saver = new S3Saver({ bucket: "runs", client: clientOf(url), zone: "eu", region: "eu-west-1" });
  await saver.setup();
  await using other = new S3Saver({ bucket: "runs", client: clientOf(url), region: "us-east-1" });
  await expect(other.setup()).rejects.toThrow(/^region: .*"us-east-1"/);
  await using same = new S3Saver({ bucket: "runs", client: clientOf(url) });
  expect(await same.identity()).toMatchObject({ zone: "eu", region: "eu-west-1" });
});

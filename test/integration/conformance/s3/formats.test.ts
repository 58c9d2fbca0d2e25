// Stores written by older versions must stay readable and writable.
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { PutObjectCommand } from "@aws-sdk/client-s3";
import { expect, test } from "vitest";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { storeFormat } from "../../../../src/storage/checkpoint/store-format.ts";
import { admitAndClaim, commitFinalStep, commitStep } from "../../../../src/testing/conformance/fixtures.ts";
import { dumpS3Store, prefix, seedLongId, seedPagedThread } from "../../../fixtures/s3/sample-data.ts";
import { canonical } from "../../../simulation/model/canonical-result.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { migrate } from "../../../support/migrate.ts";
import { createBucket } from "../../../support/s3.ts";

const fixtures = join(import.meta.dirname, "../../../fixtures/s3");

async function restoreReleasedFormat(change: (key: string, body: Buffer) => Buffer = (_, body) => body) {
  const { bucket, options } = await createBucket();
  const { client } = options();
  const objects = JSON.parse(readFileSync(join(fixtures, "format-2.json"), "utf8")) as Record<string, string>;
  for (const [Key, text] of Object.entries(objects)) {
    const Body = change(Key, Buffer.from(text, "base64"));
    await client.send(new PutObjectCommand({ Bucket: bucket, Key, Body }));
  }
  return new S3Saver({ bucket, client, prefix });
}

test("reads and writes a migrated store", async () => {
  await using saver = await restoreReleasedFormat();
  await migrate(saver);
  const memory = new MemorySaver({ region: "eu-west-1" });
  await seedPagedThread(memory);
  await seedLongId(memory);
  expect(canonical(await dumpS3Store(saver))).toBe(canonical(await dumpS3Store(memory)));
  expect(await saver.identity()).toMatchObject({ region: "eu-west-1", format: storeFormat });
  for (const store of [saver, memory]) {
    expect(await store.prune({ threadId: "paged", keepLast: 5 })).toBe(76);
    const held = await admitAndClaim(store, { threadId: "paged", runId: "paged-2" });
    await commitStep(store, held, { checkpointId: "later", values: { v0: new Uint8Array([1]) } });
    await commitFinalStep(store, held);
  }
  const listed = async (store: S3Saver | MemorySaver) => canonical(await store.list({ threadId: "paged", limit: 100 }));
  expect(await listed(saver)).toBe(await listed(memory));
});

test("rejects a store with a newer format", async () => {
  const newer = (key: string, body: Buffer) =>
    key.endsWith("/agentmatic")
      ? Buffer.from(body.toString().replace('"format":2', `"format":${storeFormat + 1}`))
      : body;
  await using saver = await restoreReleasedFormat(newer);
  await expect(saver.setup()).rejects.toMatchObject({ code: "FailedPrecondition" });
  await expect(saver.head("paged")).rejects.toThrow(
    errorWith("FailedPrecondition", { reason: "newer-format", format: storeFormat + 1 }),
  );
});

test("reports a truncated object as DataLoss with its key, and still reads other threads", async () => {
  const cut = (key: string, body: Buffer) => (key.includes("/heads/long") ? body.subarray(0, 60) : body);
  await using saver = await restoreReleasedFormat(cut);
  await saver.formatAccess.open();
  await expect(saver.head("long")).rejects.toMatchObject({ code: "DataLoss" });
  await expect(saver.head("long")).rejects.toThrow(`${prefix}/heads/long`);
  expect((await saver.head("paged"))?.seq).toBe(81);
});

test("reports a corrupt page as DataLoss with its key", async () => {
  let page = "";
  const corruptFirstPage = (key: string, body: Buffer) => {
    if (page === "" && key.includes("/data/paged/") && body.toString("latin1", 0, 3) === "AMP") page = key;
    return key === page ? Buffer.from("gone") : body;
  };
  await using saver = await restoreReleasedFormat(corruptFirstPage);
  await saver.formatAccess.open();
  expect(page).not.toBe("");
  await expect(saver.get("paged", "", "p3")).rejects.toMatchObject({
    code: "DataLoss",
    message: expect.stringContaining(page),
  });
});

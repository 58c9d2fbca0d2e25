/** `submit({ transaction })` recognizes a repeated submission by comparing hashes in SQL, so a release must not change them. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { encrypted } from "../../../../src/storage/savers.ts";
import { keys, submitSamples } from "../../../fixtures/submission-hash/submit-samples.ts";
import { createProject } from "../../../support/project.ts";

async function readHashes(saver: Saver): Promise<unknown[]> {
  const records = await Promise.all([
    saver.getRun("acme/plain"),
    saver.getRun("acme/encrypted"),
    encrypted(saver, { keys }).getRun("acme/encrypted"),
  ]);
  return records.map((record) => record?.spec.submissionHash);
}

test("a submission has the hash that version 0.7.0 has stored, plain and encrypted", async () => {
  const [path, freshPath] = [join(createProject(), "store.db"), join(createProject(), "fresh.db")];
  writeFileSync(
    path,
    gunzipSync(readFileSync(new URL("../../../fixtures/submission-hash/store.db.gz", import.meta.url))),
  );
  await using stored = new SqliteSaver({ path });
  await using fresh = new SqliteSaver({ path: freshPath });
  await Promise.all([stored.setup(), submitSamples(fresh)]);
  const hashes = await readHashes(stored);
  expect(hashes).toEqual(Array(3).fill(expect.any(String)));
  expect(await readHashes(fresh)).toEqual(hashes);
});

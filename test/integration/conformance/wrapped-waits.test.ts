import { expect, test } from "vitest";
import { MemorySaver, type Saver } from "../../../src/mod.ts";
import { encrypted, KeyRing } from "../../../src/storage/savers.ts";
import { admitAndClaim, bytes } from "../../../src/testing/conformance/fixtures.ts";
import { admitAndPause, consume, message, wakeRuns } from "../../../src/testing/conformance/wait-fixtures.ts";
import { errorWith } from "../../support/error-matchers.ts";

const encrypt = (saver: Saver, id = "a") => encrypted(saver, { keys: KeyRing.parse(`${id}:${btoa(id.repeat(32))}`) });

test("messages and replies are stored encrypted, and bound to their thread and key", async () => {
  const store = new MemorySaver();
  const saver = encrypt(store);
  const held = await admitAndClaim(saver, { threadId: "t" });
  for (const key of ["a", "b"]) await saver.waits.send(message("t", key, { data: bytes("secret") }));
  await consume(saver, held, [{ key: "b", reply: bytes("secret") }]);
  const { data } = (await store.waits.readMail("t")).messages[0]!;
  for (const stored of [data, await store.waits.readReply("t", "b")])
    expect(new TextDecoder().decode(stored)).toMatch(/^(?!.*secret).{20}/s);

  for (const [threadId, key] of [
    ["other", "a"],
    ["t", "c"],
  ] as const) {
    await store.waits.send(message(threadId, key, { data }));
    await expect(saver.waits.readMail(threadId)).rejects.toEqual(errorWith("DataLoss"));
  }
});

test("a run that cannot be decrypted does not hide the others of its wake-up", async () => {
  const store = new MemorySaver();
  await admitAndPause(encrypt(store, "b"), { dueMs: 0 }, { runId: "unreadable" });
  await admitAndPause(encrypt(store), { dueMs: 1 }, { runId: "readable" });
  expect(await wakeRuns(encrypt(store))).toEqual(["readable"]);
});

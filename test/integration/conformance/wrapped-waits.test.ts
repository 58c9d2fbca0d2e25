import { expect, test, vi } from "vitest";
import { MemorySaver, type Saver } from "../../../src/mod.ts";
import { addNote } from "../../../src/run/lifecycle/state-transitions.ts";
import { encrypted, KeyRing } from "../../../src/storage/savers.ts";
import { admitAndClaim, bytes, handOffRun, requireRun } from "../../../src/testing/conformance/fixtures.ts";
import { admitAndPause, consume, message, storeDue, wakeRuns } from "../../../src/testing/conformance/wait-fixtures.ts";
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

test("a replaced spec, a pause's error and the names in answers are stored encrypted, like a field of an older format", async () => {
  const store = new MemorySaver();
  const saver = encrypt(store);
  const run = await requireRun(saver, (await admitAndPause(saver)).runId);
  const spec = { ...run.spec, settings: bytes("secret"), metadata: '"secret"', formerField: { user: "secret" } };
  const outcome = { checkpointId: null, error: { code: "InvalidArgument", message: "secret" } as const };
  const formerRecords = [{ runId: "old", ticket: 2, atMs: 1, answer: { caller: "secret 1", atMs: 1 } }];
  const state = { ...addNote(run, { answer: { user: "secret 2", atMs: 2 }, formerRecords }, 0), outcome };
  const replaceRun = vi.spyOn(store.waits, "replaceRun");
  await saver.waits.replaceRun({ ...run, spec } as typeof run, { state, spec });
  const decodeBytes = (_: string, value: unknown) =>
    value instanceof Uint8Array ? new TextDecoder().decode(value) : value;
  expect(JSON.stringify(replaceRun.mock.calls, decodeBytes)).toMatch(/^(?!.*secret).{200}/s);
  expect(await requireRun(saver, spec.runId)).toMatchObject({ spec, state });

  await storeDue(saver, await requireRun(saver, spec.runId));
  await wakeRuns(saver);
  const { history } = (await handOffRun(saver, spec.runId)).state;
  expect(history[0]).toEqual(state.history[0]);
  expect(JSON.stringify(await store.getRun(spec.runId), decodeBytes)).not.toContain("secret");
});

// A removal that is cut off at any of its requests leaves nothing behind once it is called again, or repaired.
import { expect, test } from "vitest";
import { S3Saver } from "../../../adapters/s3/mod.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { bytes, committed, finishOf, held } from "../../../src/testing/fixture.ts";
import { S3Bucket } from "../../support/s3-bucket.ts";

const removals: Readonly<Record<string, (saver: S3Saver) => Promise<unknown>>> = {
  deleteThread: (saver) => saver.deleteThread("thread"),
  deleteRun: (saver) => saver.deleteRun("first"),
  prune: (saver) => saver.prune({ threadId: "thread", keepLast: 1 }),
};

/** Two runs with an input each, and a value that is an object of its own. */
async function filled(): Promise<S3Bucket> {
  const objects = new S3Bucket();
  await using saver = new S3Saver({ bucket: "runs", client: objects.client() });
  await saver.setup();
  for (const runId of ["first", "second"]) {
    const holding = await held(saver, { threadId: "thread", runId, input: bytes(`<input of ${runId}>`) });
    const values = { text: bytes(`<state of ${runId}>`.padEnd(20_000)) };
    await committed(saver, holding, { values, finish: finishOf(holding) });
  }
  return objects;
}

const left = ({ bodies }: S3Bucket) =>
  bodies.flatMap((body) => body.match(/<\w+ of \w+>|"life":\d+,"stamp"/g) ?? []).sort();

test.each([
  ["deleteThread", []],
  ["deleteRun", ["<input of second>", "<state of second>"]],
  ["prune", ["<input of first>", "<input of second>", "<state of second>"]],
])("%s", async (name, kept) => {
  const remove = removals[name]!;
  for (let at = 0, isCut = true; isCut; at++) {
    for (const mend of ["again", "repair"]) {
      const objects = await filled();
      const before = left(objects);
      let requests = 0;
      const client = objects.client(async () => {
        if (requests++ >= at) throw new AgentmaticError("Cancelled", "the process is gone");
      });
      isCut = await remove(new S3Saver({ bucket: "runs", client })).then(
        () => false,
        () => true,
      );
      await using saver = new S3Saver({ bucket: "runs", client: objects.client() });
      const hasHappened = (await saver.list({ threadId: "thread", limit: 10 })).length < 2;
      await (mend === "again" ? remove(saver) : saver.repair({ limit: 10 }));
      if (mend === "again" || hasHappened) expect(left(objects), `${mend}, cut at ${at}`).toEqual(kept);
      else expect(left(objects), `cut at ${at}, before the head`).toEqual(expect.arrayContaining(before));
    }
  }
});

test("a removal that was cut off before the head takes nothing away once the thread has gone on", async () => {
  for (const remove of Object.values(removals)) {
    const objects = await filled();
    const before = left(objects);
    const client = objects.client(async () => {
      if (left(objects).length > before.length) throw new AgentmaticError("Cancelled", "the process is gone");
    });
    await expect(remove(new S3Saver({ bucket: "runs", client }))).rejects.toThrow("is gone");
    await using saver = new S3Saver({ bucket: "runs", client: objects.client() });
    await held(saver, { threadId: "thread" });
    await saver.repair({ limit: 10 });
    expect(left(objects)).toEqual(before);
  }
});

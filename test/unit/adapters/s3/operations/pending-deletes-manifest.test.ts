// A deletion that is interrupted at any request leaves nothing behind once it is retried or repaired.
import { expect, test } from "vitest";
import { S3Saver } from "../../../../../adapters/s3/mod.ts";
import { AgentmaticError } from "../../../../../src/errors.ts";
import { admitAndClaim, bytes, commitStep, finishOf } from "../../../../../src/testing/conformance/fixtures.ts";
import { MemoryBucket } from "../../../../support/s3/s3-memory-bucket.ts";

const removals: Readonly<Record<string, (saver: S3Saver) => Promise<unknown>>> = {
  deleteThread: (saver) => saver.deleteThread("thread"),
  deleteRun: (saver) => saver.deleteRun("first"),
  prune: (saver) => saver.prune({ threadId: "thread", keepLast: 1 }),
};

/** Stores two runs, each with an input and a value large enough to be a separate object. */
async function populatedBucket(): Promise<MemoryBucket> {
  const objects = new MemoryBucket();
  await using saver = new S3Saver({ bucket: "runs", client: objects.client() });
  await saver.setup();
  for (const runId of ["first", "second"]) {
    const holding = await admitAndClaim(saver, { threadId: "thread", runId, input: bytes(`<input of ${runId}>`) });
    const values = { text: bytes(`<state of ${runId}>`.padEnd(20_000)) };
    await commitStep(saver, holding, { values, finish: finishOf(holding) });
  }
  return objects;
}

const remainingData = ({ bodies }: MemoryBucket) =>
  bodies.flatMap((body) => body.match(/<\w+ of \w+>|"life":\d+,"stamp"/g) ?? []).sort();

test.each([
  ["deleteThread", []],
  ["deleteRun", ["<input of second>", "<state of second>"]],
  ["prune", ["<input of first>", "<input of second>", "<state of second>"]],
])("a retry or repair completes a %s that crashed at any request", async (name, expected) => {
  const remove = removals[name]!;
  for (let at = 0, crashed = true; crashed; at++) {
    for (const recovery of ["again", "repair"]) {
      const objects = await populatedBucket();
      const before = remainingData(objects);
      let requests = 0;
      const client = objects.client(async () => {
        if (requests++ >= at) throw new AgentmaticError("Cancelled", "the process is gone");
      });
      crashed = await remove(new S3Saver({ bucket: "runs", client })).then(
        () => false,
        () => true,
      );
      await using saver = new S3Saver({ bucket: "runs", client: objects.client() });
      const hasHappened = (await saver.list({ threadId: "thread", limit: 10 })).length < 2;
      await (recovery === "again" ? remove(saver) : saver.repair({ limit: 10 }));
      if (recovery === "again" || hasHappened)
        expect(remainingData(objects), `${recovery}, crash at request ${at}`).toEqual(expected);
      else
        expect(remainingData(objects), `crash at request ${at}, before the head write`).toEqual(
          expect.arrayContaining(before),
        );
    }
  }
});

test("repair discards a deletion that crashed before the head write once the thread has advanced", async () => {
  for (const remove of Object.values(removals)) {
    const objects = await populatedBucket();
    const before = remainingData(objects);
    const client = objects.client(async () => {
      if (remainingData(objects).length > before.length) throw new AgentmaticError("Cancelled", "the process is gone");
    });
    await expect(remove(new S3Saver({ bucket: "runs", client }))).rejects.toThrow("is gone");
    await using saver = new S3Saver({ bucket: "runs", client: objects.client() });
    await admitAndClaim(saver, { threadId: "thread" });
    await saver.repair({ limit: 10 });
    expect(remainingData(objects)).toEqual(before);
  }
});

test("a repair during a deletion does not interfere with it", async () => {
  await interleaveWithDelete(
    async (saver) => void (await saver.repair({ limit: 10 })),
    async (objects, saver) => {
      expect(remainingData(objects).filter((text) => text.includes(" a>"))).toEqual([]);
      expect(
        await new S3Saver({ bucket: "runs", client: objects.client() }).list({ threadId: "thread", limit: 10 }),
      ).toEqual(await saver.list({ threadId: "thread", limit: 10 }));
    },
  );
});

/** Stores a run whose values fill pages, so that a deletion has to rewrite them. */
async function storeRun(saver: S3Saver, runId: string, tag = runId): Promise<void> {
  const holding = await admitAndClaim(saver, { threadId: "thread", runId, input: bytes(`<input of ${tag}>`) });
  const values = { text: bytes(`<state of ${tag}>`.padEnd(15_000)) };
  await commitStep(saver, holding, { values });
  await commitStep(saver, holding, { values, finish: finishOf(holding) });
}

/** Deletes run "a" repeatedly, each time calling `concurrent` before a different one of its requests. */
async function interleaveWithDelete(
  concurrent: (saver: S3Saver) => Promise<void>,
  check: (objects: MemoryBucket, saver: S3Saver) => Promise<void>,
) {
  for (let at = 0, interleaved = true; interleaved; at++) {
    const objects = new MemoryBucket();
    await using saver = new S3Saver({ bucket: "runs", client: objects.client() });
    await saver.setup();
    for (const runId of "abcd") await storeRun(saver, runId);
    let requests = 0;
    const client = objects.client(async () => (requests++ === at ? concurrent(saver) : undefined));
    await new S3Saver({ bucket: "runs", client }).deleteRun("a");
    interleaved = requests > at;
    if (interleaved) await check(objects, saver);
  }
}

test("concurrent deletions of two runs leave neither in the rewritten pages", async () => {
  await interleaveWithDelete(
    (saver) => saver.deleteRun("b"),
    async (objects) => expect(remainingData(objects).filter((text) => / [ab]>/.test(text))).toEqual([]),
  );
});

test("a slow deletion removes a new run with the same ID either completely or not at all", async () => {
  await interleaveWithDelete(
    async (saver) => {
      await saver.deleteRun("a");
      await storeRun(saver, "a", "new");
      await saver.deleteRun("b");
      await storeRun(saver, "e");
    },
    async (objects, saver) => {
      const exists = (await saver.getRun("a")) !== undefined;
      const texts = remainingData(objects);
      expect([texts.includes("<input of new>"), texts.includes("<state of new>")]).toEqual([exists, exists]);
    },
  );
});

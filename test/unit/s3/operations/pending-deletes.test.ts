// A deletion that is interrupted at any request leaves nothing behind once it is retried or repaired.
import { expect, test } from "vitest";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import { admitAndClaim, bytes, commitStep, finishOf } from "../../../../src/testing/conformance/fixtures.ts";
import { MemoryBucket } from "../../../support/s3-memory-bucket.ts";

const removals: Readonly<Record<string, (saver: S3Saver) => Promise<unknown>>> = {
  deleteThread: (saver) => saver.deleteThread("thread"),
  deleteRun: (saver) => saver.deleteRun("first"),
  prune: (saver) => saver.prune({ threadId: "thread", keepLast: 1 }),
};

/** Stores two runs, each with an input and a value large enough to be a separate object. */
async function filled(): Promise<MemoryBucket> {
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

const left = ({ bodies }: MemoryBucket) =>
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
      if (mend === "again" || hasHappened) expect(left(objects), `${mend}, crash at request ${at}`).toEqual(kept);
      else expect(left(objects), `crash at request ${at}, before the head write`).toEqual(expect.arrayContaining(before));
    }
  }
});

test("repair discards a deletion that crashed before the head write once the thread has advanced", async () => {
  for (const remove of Object.values(removals)) {
    const objects = await filled();
    const before = left(objects);
    const client = objects.client(async () => {
      if (left(objects).length > before.length) throw new AgentmaticError("Cancelled", "the process is gone");
    });
    await expect(remove(new S3Saver({ bucket: "runs", client }))).rejects.toThrow("is gone");
    await using saver = new S3Saver({ bucket: "runs", client: objects.client() });
    await admitAndClaim(saver, { threadId: "thread" });
    await saver.repair({ limit: 10 });
    expect(left(objects)).toEqual(before);
  }
});

test("a repair during a deletion does not interfere with it", async () => {
  await overtaken(
    async (saver) => void (await saver.repair({ limit: 10 })),
    async (objects, saver) => {
      expect(left(objects).filter((text) => text.includes(" a>"))).toEqual([]);
      expect(
        await new S3Saver({ bucket: "runs", client: objects.client() }).list({ threadId: "thread", limit: 10 }),
      ).toEqual(await saver.list({ threadId: "thread", limit: 10 }));
    },
  );
});

/** Stores a run whose values fill pages, so that a deletion has to rewrite them. */
async function run(saver: S3Saver, runId: string, tag = runId): Promise<void> {
  const holding = await admitAndClaim(saver, { threadId: "thread", runId, input: bytes(`<input of ${tag}>`) });
  const values = { text: bytes(`<state of ${tag}>`.padEnd(15_000)) };
  await commitStep(saver, holding, { values });
  await commitStep(saver, holding, { values, finish: finishOf(holding) });
}

/** Deletes run "a" repeatedly, each time calling `concurrent` before a different one of its requests. */
async function overtaken(
  others: (saver: S3Saver) => Promise<void>,
  check: (objects: MemoryBucket, saver: S3Saver) => Promise<void>,
) {
  for (let at = 0, isMet = true; isMet; at++) {
    const objects = new MemoryBucket();
    await using saver = new S3Saver({ bucket: "runs", client: objects.client() });
    await saver.setup();
    for (const runId of "abcd") await run(saver, runId);
    let requests = 0;
    const client = objects.client(async () => (requests++ === at ? others(saver) : undefined));
    await new S3Saver({ bucket: "runs", client }).deleteRun("a");
    isMet = requests > at;
    if (isMet) await check(objects, saver);
  }
}

test("concurrent deletions of two runs leave neither in the rewritten pages", async () => {
  await overtaken(
    (saver) => saver.deleteRun("b"),
    async (objects) => expect(left(objects).filter((text) => / [ab]>/.test(text))).toEqual([]),
  );
});

test("a slow deletion removes a new run with the same ID either completely or not at all", async () => {
  await overtaken(
    async (saver) => {
      await saver.deleteRun("a");
      await run(saver, "a", "new");
      await saver.deleteRun("b");
      await run(saver, "e");
    },
    async (objects, saver) => {
      const isThere = (await saver.getRun("a")) !== undefined;
      const texts = left(objects);
      expect([texts.includes("<input of new>"), texts.includes("<state of new>")]).toEqual([isThere, isThere]);
    },
  );
});

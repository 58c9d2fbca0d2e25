/** A run on a new thread is admitted together with its input's checkpoint (P1, P7, P8, P12). */
import { afterEach, beforeEach, expect, test } from "vitest";
import { RedisSaver } from "../../adapters/redis/mod.ts";
import type { Commit } from "../../src/checkpoint/saver.ts";
import { finished, freshId, held } from "../../src/testing/fixture.ts";
import { commitsOf, notes, openAll, opening, openingTests } from "./opening.ts";
import { Network, Stage } from "./redis-fixture.ts";

let stage: Stage;

beforeEach(async () => {
  stage = await Stage.open();
});

afterEach(() => stage[Symbol.asyncDispose]());

openingTests(() => stage.saver());

test.each([{ count: new Uint8Array([1]) }, {}])(
  "it leaves what an admission and a commit leave: %o",
  async (values) => {
    const [saver, reference] = [await stage.saver(), await stage.saver({ prefix: `${stage.prefix}-two` })];
    const { admission, first: usual } = opening();
    const versions = "count" in values ? { count: 1 } : {};
    const first = {
      ...usual,
      checkpoint: { ...usual.checkpoint!, values, versions, atMs: 1_800_000_000_000 },
    } as Commit;
    const { runId, threadId } = admission.spec;
    await reference.admit(admission);
    expect(await reference.commit([first])).toEqual([{ ok: true }]);
    const answer = await saver.opener!.open(admission, first);
    const claim = { fence: first.fence, head: await reference.head(threadId) };
    expect(answer).toEqual({ created: true, record: await reference.getRun(runId), claim });
    const fields = async (key: string) => {
      const names = ((await stage.ask("HKEYS", key)) as string[]).filter((name) => !name.startsWith("state:")).sort();
      return [names, await stage.ask("HMGET", key, ...names)];
    };
    for (const key of [stage.key(threadId, "head"), stage.key(threadId, "data")])
      expect(await fields(key)).toEqual(await fields(key.replace(stage.prefix, `${stage.prefix}-two`)));
    expect(await saver.opener!.open(admission, first)).toEqual({ ...answer, created: false });
    expect(await commitsOf(saver, threadId)).toHaveLength(1);
  },
);

test("who is wrong about a new thread is answered as without the guess", async () => {
  const saver = await stage.saver();
  const [used, busy, deleted] = [await held(saver), await held(saver), await held(saver)];
  for (const one of [used, deleted]) await finished(saver, one);
  await saver.deleteThread(deleted.threadId);
  const all = [used, busy, deleted].map(({ threadId }) => opening({ threadId }));
  const answers = await Promise.all(openAll(saver, [opening(), ...all]));
  expect(answers.map(({ claim }) => claim?.head.seq)).toEqual([1, 1, undefined, 0]);
  for (const { holding } of all)
    expect(await saver.list({ threadId: holding.threadId, runId: holding.runId, limit: 1 })).toEqual([]);
  for (const { record } of answers) expect(await saver.getRun(record.spec.runId)).toEqual(record);
});

test("P12: a run that was opened so leaves no token and no live entry behind", async () => {
  const { graph } = await notes(await stage.saver());
  await graph.invoke({ notes: [] }, { threadId: freshId("thread") });
  await expect.poll(() => stage.ask("EXISTS", `${stage.prefix}:{index}:open`, `${stage.prefix}:{index}:live`)).toBe(0);
});

test("a thread that has nothing but a bar is new", async () => {
  const saver = await stage.saver();
  const { admission, first } = opening();
  await stage.ask("HSET", stage.key(admission.spec.threadId, "head"), "bars", "1");
  expect((await saver.opener!.open(admission, first)).claim?.head.commitId).toBe(first.commitId);
  expect(await commitsOf(saver, admission.spec.threadId)).toHaveLength(1);
});

test("P7: whichever answer of a run is lost, each of its steps is committed once", async () => {
  await using network = await Network.to(stage.url);
  const saver = await stage.saver({ url: network.url });
  const { graph, seen } = await notes(saver);
  for (let lostAt = 1; lostAt <= 5; lostAt++) {
    const threadId = freshId("thread");
    let answers = 0;
    network.onAnswer = () => ++answers !== lostAt;
    expect(await graph.invoke({ notes: ["in"] }, { threadId })).toEqual({ notes: ["in", "a", "b"] });
    expect((await commitsOf(saver, threadId)).map(({ checkpoint }) => checkpoint.step)).toEqual([0, 1, 2]);
  }
  expect(seen).toHaveLength(5);
});

test("a subclass sees every commit", async () => {
  class Watching extends RedisSaver {
    readonly seqs: number[] = [];
    override commit(batch: readonly Commit[]) {
      this.seqs.push(...batch.map(({ seq }) => seq));
      return super.commit(batch);
    }
  }
  await using watching = new Watching({ url: stage.url, prefix: stage.prefix });
  await watching.setup();
  await notes(watching);
  expect(watching.seqs).toEqual([1, 2, 3, 1, 2, 3]);
});

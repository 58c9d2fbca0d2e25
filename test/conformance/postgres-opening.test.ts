/** A run on a new thread is admitted together with its input's checkpoint, and nobody can tell but by the round trips (P1, P7, P8, P12). */
import { afterEach, beforeEach, expect, test } from "vitest";
import { PostgresSaver } from "../../adapters/postgres/mod.ts";
import type { Commit, Saver } from "../../src/checkpoint/saver.ts";
import { requestCancel } from "../../src/run/transitions.ts";
import { limited } from "../../src/savers/limited.ts";
import { finished, freshId, handedOff, held, stored } from "../../src/testing/fixture.ts";
import { commitsOf, notes, openAll, opening, openingTests } from "./opening.ts";
import { Network, Stage } from "./postgres-fixture.ts";
import { Meter } from "./postgres-meter.ts";

let stage: Stage;
let saver: PostgresSaver;

beforeEach(async () => {
  stage = await Stage.open();
  saver = await stage.saver();
});

afterEach(() => stage[Symbol.asyncDispose]());

openingTests(() => stage.saver());

test.each(["enqueue", "reject"] as const)("%s: it leaves what an admission and a commit leave", async (whenBusy) => {
  const { admission, first } = opening({}, whenBusy);
  const { runId, threadId } = admission.spec;
  const reference = await stage.saver({ schema: `${stage.schema}_two` });
  await reference.admit(admission);
  expect(await reference.commit([first])).toEqual([{ ok: true }]);
  const answer = await saver.opener!.open(admission, first);
  const claim = { fence: first.fence, head: await reference.head(threadId) };
  expect(answer).toEqual({ created: true, record: await reference.getRun(runId), claim });
  for (const table of ["threads", "runs", "specs", "checkpoints"])
    expect(await stage.rows(`SELECT * FROM $.${table}`)).toEqual(
      await stage.rows(`SELECT * FROM ${stage.schema}_two.${table}`),
    );
  expect(await saver.opener!.open(admission, first)).toEqual({ ...answer, created: false });
  expect(await commitsOf(saver, threadId)).toHaveLength(1);
});

test("in one batch, only those that make their threads are committed", async () => {
  const [used, busy, deleted] = [await held(saver), await held(saver), await held(saver)];
  for (const one of [used, deleted]) await finished(saver, one);
  await saver.deleteThread(deleted.threadId);
  const all = [opening(), ...[used, busy, deleted].map(({ threadId }) => opening({ threadId }))];
  const plain = opening();
  const answers = await Promise.all([
    ...all.map(({ admission, first }) => saver.opener!.open(admission, first)),
    saver.admit(plain.admission),
  ]);
  expect(answers.map(({ claim }) => claim?.head.seq)).toEqual([1, 1, undefined, 0, 0]);
  const rows = await stage.rows("SELECT run_id FROM $.checkpoints ORDER BY run_id");
  expect(rows.map(({ run_id }) => run_id)).toEqual([all[0]!.holding.runId, used.runId].sort());
  for (const { record } of answers) expect(await saver.getRun(record.spec.runId)).toEqual(record);
});

test.each(["enqueue", "reject"] as const)(
  "%s: new threads together are left as each alone leaves its own",
  async (how) => {
    const all = [
      opening({}, how),
      opening({ fromCheckpointId: "base" }, how),
      opening({ input: new Uint8Array(0) }, how),
    ];
    const alone = await stage.saver({ schema: `${stage.schema}_two` });
    const expected = [];
    for (const { admission, first } of all) expected.push(await alone.opener!.open(admission, first));
    await using meter = await Meter.at(stage.url);
    await using far = await stage.saver({ url: meter.url, connections: 1 });
    // A connection asks about each statement at its first use.
    const warm = [opening({}, how), opening({}, how)];
    for (const store of [far, alone]) await Promise.all(openAll(store, warm));
    const before = meter.turns;
    expect(await Promise.all(openAll(far, all))).toEqual(expected);
    expect(meter.turns - before).toBe(1);
    for (const table of ["threads", "runs", "specs", "checkpoints"])
      expect(await stage.rows(`SELECT * FROM $.${table} ORDER BY 1`)).toEqual(
        await stage.rows(`SELECT * FROM ${stage.schema}_two.${table} ORDER BY 1`),
      );
  },
);

test("of those that all expect a new thread, who is wrong is answered as without the guess", async () => {
  const [used, busy, deleted] = [await held(saver), await held(saver), await held(saver)];
  for (const one of [used, deleted]) await finished(saver, one);
  await saver.deleteThread(deleted.threadId);
  const repeated = opening();
  await saver.opener!.open(repeated.admission, repeated.first);
  const fresh = opening();
  const wrong = [used, busy, deleted, fresh.holding].map(({ threadId }) => opening({ threadId }));
  const answers = await Promise.all(openAll(saver, [fresh, repeated, ...wrong]));
  expect(answers.map(({ created, claim, record }) => [created, claim?.head.seq, record.ticket])).toEqual([
    [true, 1, 1],
    [false, 1, 1],
    [true, 1, 2],
    [true, undefined, 2],
    [true, 0, 2],
    [true, undefined, 2],
  ]);
  const rows = await stage.rows("SELECT run_id FROM $.checkpoints ORDER BY run_id");
  expect(rows.map(({ run_id }) => run_id)).toEqual([fresh.holding.runId, repeated.holding.runId, used.runId].sort());
  for (const { record } of answers) expect(await saver.getRun(record.spec.runId)).toEqual(record);
});

test("a wrong guess among several costs one round trip more", async () => {
  const used = await held(saver);
  await using meter = await Meter.at(stage.url);
  await using far = await stage.saver({ url: meter.url, connections: 1 });
  const openBoth = () => Promise.all(openAll(far, [opening(), opening({ threadId: used.threadId })]));
  await openBoth();
  const before = meter.turns;
  await openBoth();
  expect(meter.turns - before).toBe(2);
});

test("P18: new threads are made in the order of their ids", async () => {
  const make = `INSERT INTO ${stage.schema}.threads (thread_id, epoch, held_by, seq, waiting, tickets, touched_ms)
    VALUES ($1, 0, '', 0, 0, 0, 0) ON CONFLICT DO NOTHING`;
  const { answers } = await stage.admin.begin(async (other) => {
    // Less than it takes the server to look for a deadlock.
    await other`SET LOCAL lock_timeout = 100`;
    await other.unsafe(make, ["a"]);
    const answers = openAll(saver, [opening({ threadId: "b" }), opening({ threadId: "a" })]);
    await stage.waiting(1);
    expect((await other.unsafe(make, ["b"])).count).toBe(1);
    return { answers };
  });
  expect((await Promise.all(answers)).map(({ claim }) => claim?.head.seq)).toEqual([0, 0]);
});

test("a run id that is known from another thread is refused alone, and makes no thread", async () => {
  const { runId } = await held(saver);
  const all = [opening(), opening({ runId, inputHash: "another" }), opening(), opening()];
  const ends = await Promise.allSettled(openAll(saver, all));
  const told = ends.map((end) => (end.status === "fulfilled" ? end.value.claim?.head.seq : end.reason.code));
  expect(told).toEqual([1, "AlreadyExists", 1, 1]);
  expect(await stage.rows("SELECT thread_id FROM $.threads")).toHaveLength(4);
});

test("the run that made a thread is among its runs until it is deleted, whoever has its id then", async () => {
  const first = await held(saver);
  await finished(saver, first);
  const { threadId, runId } = first;
  const runsOf = async () => (await saver.listRuns({ threadId, limit: 10 })).map(({ ticket }) => ticket);
  expect(await runsOf()).toEqual([1]);
  await saver.deleteRun(runId);
  await finished(saver, await held(saver, { threadId, runId }));
  expect(await runsOf()).toEqual([2]);
  await saver.deleteRun(runId);
  const elsewhere = await held(saver, { runId });
  expect(await runsOf()).toEqual([]);
  await saver.deleteThread(threadId);
  expect((await stored(saver, runId)).spec.threadId).toBe(elsewhere.threadId);
});

test("a run of two steps on a new thread is three round trips, and four where the input has to be a commit of its own", async () => {
  await using meter = await Meter.at(stage.url);
  const far = await stage.saver({ url: meter.url, connections: 1 });
  const turnsOf = async (store: Saver, config: object = {}) => {
    const { graph } = await notes(store);
    await graph.invoke({ notes: [] }, { threadId: freshId("thread"), ...config });
    const before = meter.turns;
    await graph.invoke({ notes: [] }, { threadId: freshId("thread"), ...config });
    return meter.turns - before;
  };
  expect(await turnsOf(far)).toBe(3);
  expect(await turnsOf(far, { signal: new AbortController().signal })).toBe(4);
  expect(await turnsOf(far, { durability: "async" })).toBe(4);
  expect(await turnsOf(limited(far, {}))).toBe(4);
  await far.close();
});

test("the durability that holds anyway is not stored", async () => {
  const { graph } = await notes(saver);
  const hasSettings = async (durability: "sync" | "exit") => {
    await graph.invoke({ notes: [] }, { threadId: durability, runId: durability, durability });
    return (await stored(saver, durability)).spec.settings !== undefined;
  };
  expect([await hasSettings("sync"), await hasSettings("exit")]).toEqual([false, true]);
});

test("a subclass sees every commit", async () => {
  const seqs: number[] = [];
  class Watching extends PostgresSaver {
    override commit(batch: readonly Commit[]) {
      seqs.push(...batch.map(({ seq }) => seq));
      return super.commit(batch);
    }
  }
  await using watching = new Watching({ url: stage.url, schema: stage.schema });
  await notes(watching);
  expect(seqs).toEqual([1, 2, 3, 1, 2, 3]);
});

/** Loses the next answer; the statement is issued again once `meanwhile` is over. */
function loseNext(network: Network, meanwhile: () => Promise<unknown> = async () => {}): void {
  network.onAnswer = () => {
    network.onAnswer = () => true;
    void network.refuse().then((accept) => meanwhile().finally(accept));
    return false;
  };
}

test("P7: where its answer is lost the input is committed once, told once, and the run goes on", async () => {
  await using network = await Network.to(stage.url);
  const { graph, seen } = await notes(await stage.saver({ url: network.url, connections: 1 }));
  let before: unknown;
  loseNext(network, async () => {
    before = [(await saver.head("t"))?.seq, seen.length];
  });
  const told: unknown[] = [];
  for await (const event of graph.stream({ notes: ["in"] }, { threadId: "t", streamMode: "values" })) told.push(event);
  expect(before).toEqual([1, 0]);
  expect(told).toEqual([{ notes: ["in"] }, { notes: ["in", "a"] }, { notes: ["in", "a", "b"] }]);
  expect((await commitsOf(saver, "t")).map(({ checkpoint }) => checkpoint.step)).toEqual([0, 1, 2]);
});

test("P7: where the answer for several new threads is lost, each has its claim and its one commit", async () => {
  await using network = await Network.to(stage.url);
  const far = await stage.saver({ url: network.url, connections: 1 });
  await Promise.all(openAll(far, [opening(), opening()]));
  const all = [opening(), opening(), opening()];
  loseNext(network);
  const answers = await Promise.all(openAll(far, all));
  expect(answers.map(({ created, claim }) => [created, claim?.fence, claim?.head.commitId])).toEqual(
    all.map(({ first }) => [false, first.fence, first.commitId]),
  );
  for (const { holding } of all) expect(await commitsOf(saver, holding.threadId)).toHaveLength(1);
});

test("a run that is cancelled before the answer has come starts no node", async () => {
  await using network = await Network.to(stage.url);
  const { graph, seen } = await notes(await stage.saver({ url: network.url, connections: 1 }));
  loseNext(network, async () => saver.updateRun("r", requestCancel(await stored(saver, "r"))));
  await expect(graph.invoke({ notes: [] }, { threadId: "t", runId: "r" })).rejects.toMatchObject({ code: "Cancelled" });
  expect(seen).toEqual([]);
});

test("a run whose time is over before the answer has come starts no node", async () => {
  await using network = await Network.to(stage.url);
  const { graph, seen } = await notes(await stage.saver({ url: network.url, connections: 1 }));
  loseNext(network);
  const late = graph.invoke({ notes: [] }, { threadId: "t", timeout: 1 });
  await expect(late).rejects.toMatchObject({ code: "DeadlineExceeded" });
  expect(seen).toEqual([]);
});

test("P3: fenced out, the call follows its run to the end, with the input applied once", async () => {
  let isTaken = false;
  const { graph, seen } = await notes(saver, async (runId) => {
    if (runId !== "r" || isTaken) return;
    isTaken = true;
    await saver.claim({
      threadId: "t",
      runId,
      attempt: (await handedOff(saver, runId)).state.attempt,
      owner: "gone",
      nonce: freshId("nonce"),
    });
  });
  expect(await graph.invoke({ notes: ["in"] }, { threadId: "t", runId: "r" })).toEqual({ notes: ["in", "a", "b"] });
  expect(seen).toEqual([["in"], ["in"]]);
}, 30_000);

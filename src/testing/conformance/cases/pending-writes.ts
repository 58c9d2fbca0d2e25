/** Conformance cases for pending writes, which tasks store before their superstep is committed (P10). */
import type { TaskWrites } from "../../../storage/checkpoint/saver.ts";
import { assertOk, assertOutcomes, check, equal } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import { admitAndClaim, bytes, commitStep, dumpThread, nextCommit, takeOverRun, taskWrites } from "../fixtures.ts";

const returnsWritesInOrder: ConformanceCase = {
  description: "orders pending writes by path, task ID and kind, comparing code points",
  name: "writes come back ordered by path, task id and kind, by code point, however they were stored",
  rules: ["P10"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    await commitStep(saver, held);
    // These paths expose wrong orderings: UTF-16 order puts the emoji before U+E000, and a locale moves "é" and "B".
    const paths = [
      "",
      " ",
      "A",
      "B",
      "a",
      "a b",
      "a/10",
      "a/9",
      "ab",
      "z",
      "é",
      "\ue000",
      "\ufffd",
      "\u{10000}",
      "\u{1f600}",
    ];
    const tasks = ["T", "t-1", "t-10", "t-9", "\uffff", "\u{10ffff}"];
    const kinds = ["done", "error", "interrupt", "resume"] as const;
    const sorted: TaskWrites[] = [
      ...paths.map((path, index) => taskWrites(held, `p${index}`, { path })),
      ...tasks.map((taskId) => taskWrites(held, taskId, { path: "\u{1f601}" })),
      ...kinds.map((kind) => taskWrites(held, "same", { path: "\u{1f602}", kind })),
    ];
    const shuffled = sorted.map((write, index) => ({ write, at: (index * 11) % sorted.length }));
    shuffled.sort((a, b) => a.at - b.at);
    const writes = shuffled.map(({ write }) => write);
    assertOk(await saver.putWrites([{ fence: held.fence, writes: writes.slice(0, 10) }]));
    const inCommit = writes.slice(20);
    assertOk(await saver.putWrites([{ fence: held.fence, writes: writes.slice(10, 20) }]));
    const planned = held.head.checkpointId!;
    await commitStep(saver, held, { writes: inCommit });
    const other = await open();
    equal((await other.get(held.threadId, "", planned))?.writes, sorted, "writes as read by get");
    const listed = await other.list({ threadId: held.threadId, limit: 10 });
    equal(
      listed.map((one) => one.writes),
      [[], sorted],
      "writes as read by list",
    );
  },
};

const writesSurviveCrash: ConformanceCase = {
  description: "the next owner sees the task writes after a crash before the checkpoint",
  name: "a crash between task writes and checkpoint: the writes are there for the next claim, the checkpoint is not",
  rules: ["P8", "P10"],
  async run({ open }) {
    const dying = await open();
    const first = await admitAndClaim(dying);
    await commitStep(dying, first);
    const writes = ["a", "b"].map((taskId) => taskWrites(first, taskId));
    for (const write of writes) assertOk(await dying.putWrites([{ fence: first.fence, writes: [write] }]));
    const neverSent = nextCommit(first);
    await dying.close();
    const saver = await open();
    const second = await takeOverRun(saver, first);
    equal(second.head, first.head, "head that the next owner finds");
    const read = await saver.get(first.threadId, "");
    equal(read?.checkpoint.checkpointId, first.head.checkpointId, "current checkpoint");
    equal(read?.writes, writes, "pending writes");
    check(
      (await saver.get(first.threadId, "", neverSent.checkpoint!.checkpointId)) === undefined,
      "no later checkpoint",
    );
    await commitStep(saver, second, { writes: [taskWrites(second, "c")] });
    equal((await saver.get(first.threadId, ""))?.writes, [], "pending writes of the new checkpoint");
  },
};

const laterWriteReplacesEarlier: ConformanceCase = {
  description: "keeps only the latest write for each checkpoint, task and kind",
  name: "a task has one write of each kind for a checkpoint: a later one replaces it, issued again it changes nothing",
  rules: ["P7", "P10"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    await commitStep(saver, held);
    const { fence, threadId } = held;
    const one = taskWrites(held, "t", { kind: "interrupt", data: bytes("question") });
    const answer = taskWrites(held, "t", { kind: "resume", data: bytes("answer") });
    const request = { fence, writes: [one, answer] };
    for (let count = 0; count < 3; count++) assertOk(await saver.putWrites([request]));
    equal((await saver.get(threadId, ""))?.writes, [one, answer], "writes issued three times");
    const later = { ...one, path: "other/path", data: bytes("another question") };
    assertOk(await (await open()).putWrites([{ fence, writes: [later] }]));
    equal((await saver.get(threadId, ""))?.writes, [later, answer], "writes after a replacement");
    const last = { ...later, data: bytes("last") };
    assertOk(await saver.putWrites([{ fence, writes: [later, last] }]));
    equal((await saver.get(threadId, ""))?.writes, [last, answer], "writes after two of one task in one entry");
  },
};

const writesAreScopedToCheckpoint: ConformanceCase = {
  description: "scopes pending writes to their checkpoint, namespace and thread",
  name: "writes belong to one checkpoint, one namespace and one thread",
  rules: ["P10"],
  async run({ open }) {
    const saver = await open();
    const [a, b] = [await admitAndClaim(saver), await admitAndClaim(saver)];
    for (const held of [a, b]) {
      await commitStep(saver, held, { checkpointId: "one" });
      await commitStep(saver, held, { ns: "sub", checkpointId: "one" });
      await commitStep(saver, held, { checkpointId: "two" });
    }
    const writeAt = (ns: string, checkpointId: string, data: string) =>
      taskWrites(a, "t", { ns, checkpointId, data: bytes(data) });
    const writes = [writeAt("", "one", "root one"), writeAt("sub", "one", "sub one"), writeAt("", "two", "root two")];
    assertOk(await saver.putWrites([{ fence: a.fence, writes }]));
    equal((await saver.get(a.threadId, "", "one"))?.writes, [writes[0]], "root checkpoint one");
    equal((await saver.get(a.threadId, "sub", "one"))?.writes, [writes[1]], "subgraph's checkpoint one");
    equal((await saver.get(a.threadId, ""))?.writes, [writes[2]], "current root checkpoint");
    for (const ns of ["", "sub"]) equal((await saver.get(b.threadId, ns, "one"))?.writes, [], "the other thread");
  },
};

const batchReportsEachEntry: ConformanceCase = {
  description: "applies each entry in a batch of task writes atomically, with its own result",
  name: "a batch of task writes is answered entry by entry: all of an entry's writes or none",
  rules: ["P10", "port"],
  async run({ open }) {
    const saver = await open();
    const [a, lost, b] = [await admitAndClaim(saver), await admitAndClaim(saver), await admitAndClaim(saver)];
    for (const held of [a, lost, b]) await commitStep(saver, held);
    await takeOverRun(await open(), lost);
    const before = await dumpThread(saver, lost.threadId, [lost.runId]);
    const entry = (held: typeof a, ...tasks: string[]) => ({
      fence: held.fence,
      writes: tasks.map((taskId) => taskWrites(held, taskId)),
    });
    const results = await saver.putWrites([
      entry(a, "1"),
      entry(lost, "1", "2"),
      entry(b, "1", "2"),
      entry(a, "2", "1"),
    ]);
    assertOutcomes(results, "ok", "FencedOut", "ok", "ok");
    equal(await dumpThread(saver, lost.threadId, [lost.runId]), before, "thread of the refused entry");
    for (const held of [a, b]) {
      const read = await saver.get(held.threadId, "");
      equal(
        read?.writes.map((write) => write.taskId),
        ["1", "2"],
        "tasks with writes",
      );
    }
    assertOutcomes(await saver.putWrites([]));
    assertOutcomes(
      await saver.putWrites([
        { fence: a.fence, writes: [] },
        { fence: lost.fence, writes: [] },
      ]),
      "ok",
      "FencedOut",
    );
  },
};

const subgraphIds: ConformanceCase = {
  description: "a new owner finds a subgraph's checkpoint and writes by their deterministic IDs",
  name: "a second owner finds a subgraph's checkpoint and writes under the ids that it computes itself",
  rules: ["P10"],
  async run({ open }) {
    const saver = await open();
    const first = await admitAndClaim(saver);
    await commitStep(saver, first, { checkpointId: "c1" });
    const ns = "research:c1/research/0";
    await commitStep(saver, first, { ns, checkpointId: "s1", values: { notes: bytes("found") } });
    const write = taskWrites(first, "s1/search/0", { ns, checkpointId: "s1" });
    assertOk(await saver.putWrites([{ fence: first.fence, writes: [write] }]));
    const other = await open();
    await takeOverRun(other, first);
    const read = await other.get(first.threadId, ns);
    equal([read?.checkpoint.checkpointId, read?.checkpoint.ns, read?.writes], ["s1", ns, [write]], "subgraph's state");
    check((await other.get(first.threadId, "research")) === undefined, "nothing under another namespace");
  },
};

export const writeCases: readonly ConformanceCase[] = [
  returnsWritesInOrder,
  writesSurviveCrash,
  laterWriteReplacesEarlier,
  writesAreScopedToCheckpoint,
  batchReportsEachEntry,
  subgraphIds,
];

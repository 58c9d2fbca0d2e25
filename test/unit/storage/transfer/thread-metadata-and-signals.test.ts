import { expect, test, vi } from "vitest";
import { AgentmaticError, Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { encodeThreadRecord, loadThreadRecord } from "../../../../src/run/store/thread-record.ts";
import { copyThread, exportThread, importThread } from "../../../../src/storage/transfer/mod.ts";
import { readSignals } from "../../../../src/storage/waits/messages/stored-messages.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { untilPause } from "../../../support/runs/until-pause.ts";

const thread = { threadId: "t" };
const record = { metadata: { owner: "mia" }, caller: "mia", createdAtMs: 1, updatedAtMs: 1 };
const builder = new StateGraph({ payload: Annotation<unknown>() })
  .addNode("wait", async (_, ctx) => {
    await ctx.sleep(60_000);
    return { payload: await ctx.waitForSignal("go") };
  })
  .addEdge(START, "wait");

/** Leaves thread `t` asleep in the source, with metadata and an unconsumed signal. */
async function setUp(graph = builder) {
  const [source, target, ports] = [new MemorySaver(), new MemorySaver(), virtualPorts()];
  const original = graph.compile({ checkpointer: source, ports });
  await source.putDocument({ ...encodeThreadRecord("t", record), version: "1", expected: null });
  await untilPause(original, {}, thread);
  await original.signal("t", "go", "first", { idempotencyKey: "k" });
  return { source, target, ports, original, imported: graph.compile({ checkpointer: target, ports }) };
}

test("an imported thread keeps its metadata, signals and wake time", async () => {
  const { source, target, ports, imported } = await setUp();
  const transfer = () => importThread(target, exportThread(source, "t"), { runId: "import" });
  expect([await transfer(), await transfer()]).toMatchObject([{ waiting: true }, { waiting: true }]);
  expect(await loadThreadRecord(target, "t")).toMatchObject(record);
  expect(await imported.signal("t", "go", "again", { idempotencyKey: "k" })).toEqual({ duplicate: true });

  await ports.advance(50_000);
  await untilPause(imported, null, thread);
  await ports.advance(20_000);
  expect((await imported.getState({ threadId: "t" }))?.values).toEqual({ payload: "first" });
});

test("a copy recognizes a signal that its source has consumed, and so does a copy of the copy", async () => {
  const { source, target, ports } = await setUp();
  await ports.advance(70_000);
  expect(await readSignals(source, "t")).toEqual([]);
  const third = new MemorySaver();
  await copyThread(source, "t", { to: target });
  await copyThread(target, "t", { to: third });
  for (const checkpointer of [target, third]) {
    const repeated = builder.compile({ checkpointer, ports }).signal("t", "go", "again", { idempotencyKey: "k" });
    expect([await repeated, await readSignals(checkpointer, "t")]).toEqual([{ duplicate: true }, []]);
  }
});

test("a copy recognizes a signal whose checkpoint has been pruned", async () => {
  const { source, target, ports, imported } = await setUp();
  await ports.advance(70_000);
  await source.prune({ threadId: "t", keepLast: 1 });
  await importThread(target, exportThread(source, "t"));
  expect(await imported.signal("t", "go", "again", { idempotencyKey: "k" })).toEqual({ duplicate: true });
  expect(await imported.signal("t", "go", "new", { idempotencyKey: "other" })).toEqual({ duplicate: false });
  expect(await readSignals(target, "t")).toMatchObject([{ payload: "new" }]);
});

test("an import keeps the signals that reached the target first", async () => {
  const { source, target, imported } = await setUp();
  await imported.signal("t", "go", "second");
  await copyThread(source, "t", { to: target });
  expect(await readSignals(target, "t")).toMatchObject([{ payload: "first" }, { payload: "second" }]);
});

test.each(["getDocument", "head", "listRuns", "commits"] as const)(
  "a signal that is consumed after the export's first %s call reaches the copy once",
  async (method) => {
    const twoSteps = new StateGraph({ payload: Annotation<unknown>() })
      .addNode("sleep", (_, ctx) => ctx.sleep(60_000))
      .addNode("receive", async (_, ctx) => ({ payload: await ctx.waitForSignal("go") }))
      .addEdge(START, "sleep")
      .addEdge("sleep", "receive");
    for (const graph of [builder, twoSteps]) {
      const { source, target, ports, imported } = await setUp(graph as never);
      vi.spyOn(source, method).mockImplementationOnce(async (...args: unknown[]) => {
        const result = await Reflect.apply(MemorySaver.prototype[method], source, args);
        await ports.advance(70_000);
        return result;
      });
      await copyThread(source, "t", { to: target });
      await untilPause(imported, null, thread);
      await ports.advance(70_000);
      expect((await imported.getState({ threadId: "t" }))?.values).toEqual({ payload: "first" });
      for (const saver of [source, target]) expect(await readSignals(saver, "t")).toEqual([]);
    }
  },
);

test("a failed import leaves neither metadata nor signals, and can be repeated", async () => {
  const { source, target } = await setUp();
  vi.spyOn(target, "commit").mockRejectedValueOnce(new AgentmaticError("Unavailable", "down"));
  await expect(copyThread(source, "t", { to: target })).rejects.toMatchObject({ code: "Unavailable" });
  expect([await target.getDocument("thread/t"), await readSignals(target, "t")]).toEqual([undefined, []]);
  await copyThread(source, "t", { to: target });
  expect(await readSignals(target, "t")).toMatchObject([{ payload: "first" }]);
});

test.each([0, 1])("an import that fails after %i commits keeps only the target's own signals", async (count) => {
  const { source, target, imported } = await setUp();
  await imported.signal("t", "go", "second");
  vi.spyOn(target, "commit").mockImplementationOnce(async (batch) => {
    await MemorySaver.prototype.commit.call(
      target,
      batch.slice(0, count).map(({ finish: _finish, ...commit }) => commit),
    );
    throw new AgentmaticError("Unavailable", "down");
  });
  await expect(copyThread(source, "t", { to: target })).rejects.toMatchObject({ code: "Unavailable" });
  expect(await readSignals(target, "t")).toMatchObject([{ payload: "second" }]);
});

test("a branch inherits its source's metadata", async () => {
  const { source, original } = await setUp();
  await original.branch({ threadId: "t" }, "branch");
  expect(await loadThreadRecord(source, "branch")).toMatchObject({ metadata: record.metadata, caller: "mia" });
});

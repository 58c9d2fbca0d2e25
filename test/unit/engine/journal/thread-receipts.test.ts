import { readFileSync } from "node:fs";
import { expect, test, vi } from "vitest";
import { ThreadReceipts } from "../../../../src/engine/journal/thread-receipts.ts";
import { entrypoint, MemorySaver, type Saver } from "../../../../src/mod.ts";
import { decodeBody } from "../../../../src/storage/checkpoint/format/checkpoint-body.ts";
import { readRunPosition } from "../../../../src/storage/checkpoint/read/read-run-position.ts";
import type { TaskWrites } from "../../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { inApp } from "../../../support/in-app.ts";

const encode = (text: string) => new TextEncoder().encode(text);
const resultOf = (taskId: string, data = "\u0001null"): TaskWrites => ({
  ns: "",
  checkpointId: "c",
  taskId,
  path: "",
  kind: "done",
  data: encode(data),
});

test("reads the receipts that release 0.4 stores", () => {
  const fixture = new URL("../../../fixtures/documents/thread-receipts.json", import.meta.url);
  const { body, writes } = JSON.parse(readFileSync(fixture, "utf8"));
  const receipts = new ThreadReceipts();

  receipts.load(
    decodeBody({ checkpointId: "c", body: encode(body) }).receipts,
    Object.entries<string>(writes).map(([taskId, data]) => resultOf(taskId, data)),
  );

  expect(receipts.callOf("child")).toBe("call.0");
  expect(["r", "earlier", "other"].map((runId) => receipts.childCallCount(runId))).toEqual([3, 1, 0]);
});

test("stores no receipt for a call that a replay would repeat", () => {
  const receipts = new ThreadReceipts();
  receipts.addChildCalls([["r", 1]], ["node/0", "node"]);
  receipts.addChildCalls([["r", 2]], ["node"]);
  const countStoredWith = (taskId: string) => {
    const next = new ThreadReceipts();
    next.load(undefined, receipts.attachTo({ writes: [resultOf(taskId)] }, "c").writes);
    return next.childCallCount("r");
  };

  expect(["node/1", "node/0", "node"].map(countStoredWith)).toEqual([0, 1, 2]);
});

test.each([
  ["postgres", true],
  ["sqlite", false],
])("a pause on %s stores task results again: %s", async (kind, isRepeated) => {
  const store = Object.assign(new MemorySaver(), { kind }) as Saver;
  const committed: TaskWrites[] = [];
  const checkpointer = overrideMethods<Saver>(store, {
    commit(batch) {
      committed.push(...batch.flatMap(({ writes = [] }) => writes));
      return store.commit(batch);
    },
  });
  const asking = entrypoint({ name: "asking", checkpointer }, async (_: unknown, ctx) => {
    await ctx.task("draft", () => "the draft");
    return ctx.interrupt("send?");
  });

  await asking.invoke({}, { threadId: "t" });

  expect(committed.some(({ data }) => new TextDecoder().decode(data).includes("the draft"))).toBe(isRepeated);
});

test("concurrent results do not each repeat the handles of a fan-out", async () => {
  const checkpointer = new MemorySaver();
  const putWrites = vi.spyOn(checkpointer, "putWrites");
  const child = entrypoint("child", () => "done");
  const parent = entrypoint("parent", async (_: unknown, ctx) => {
    const handles = await Promise.all(Array.from({ length: 40 }, (_, index) => ctx.startChild(child, index)));
    await Promise.all(handles.map((handle) => ctx.task("pass", () => handle)));
    await Promise.all(handles.map((handle) => ctx.waitForChild(handle)));
  });

  await (await inApp({ parent, child }, checkpointer)).graphs.parent.invoke({}, { threadId: "t" });

  const sent = putWrites.mock.calls.flatMap(([batch]) => batch.flatMap(({ writes }) => writes));
  expect(sent.filter(({ data }) => new TextDecoder().decode(data).includes('"handles"'))).toHaveLength(1);
});

test("a coordinator that moves a run to another version does not take a receipt for a node's result", async () => {
  const checkpointer = new MemorySaver();
  const child = entrypoint("child", () => "done");
  const parent = entrypoint("parent", async (_: unknown, ctx) => {
    await ctx.task("start", () => ctx.startChild(child, 0));
    return ctx.interrupt("continue?");
  });
  await (await inApp({ parent, child }, checkpointer)).graphs.parent.invoke({}, { threadId: "t", runId: "r" });

  const position = await readRunPosition(
    checkpointer,
    { ...(await checkpointer.getRun("r"))!, active: true },
    undefined,
  );

  expect(position).toMatchObject({ scheduledNodes: ["parent"], hasFinishedTasks: true });
});

import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { dayMs, type Program, refusedWith, TestThread } from "./test-thread.ts";

test("an error loses its instances in the first execution too, which warns once", async () => {
  class Declined extends Error {
    readonly code = "declined";
    readonly answer = new Response();
  }
  const thread = new TestThread();
  const program: Program = async (ctx) => {
    const charge = () => ctx.task("charge", () => Promise.reject(new Declined()));
    const describe = (error: Declined) => ["answer" in error, error.code];
    return [await charge().catch(describe), await charge().catch(describe)];
  };
  expect(await thread.run(program)).toEqual([
    [false, "declined"],
    [false, "declined"],
  ]);
  expect(thread.warnings).toEqual(["replay-error-changed"]);
});

test("a random id warns, if the task is declared as added", async () => {
  const thread = new TestThread();
  const program: Program = async (ctx) => [
    await ctx.task({ name: "mail", id: ctx.ports.ids.next() }, () => 1),
    ctx.interrupt("ok?"),
  ];
  await thread.run(program);
  await expect(thread.answer(program)).rejects.toEqual(refusedWith("replay-call-replaced"));
  await thread.run(program, null, { addedTasks: ["mail"] });
  expect(thread.warnings).toEqual(["replay-call-skipped"]);
});

test("a failure that waits ten seconds for a task names it", async () => {
  const thread = new TestThread();
  const program: Program = (ctx) =>
    Promise.all([ctx.task("report", thread.act, "report", 11_000), ctx.task("mail", thread.actFlakily, "mail")]);
  await expect(thread.run(program)).rejects.toMatchObject({ code: "NodeFailed" });
  expect(thread.warnings).toEqual(["replay-failure-delayed"]);
  expect(thread.ports.lines.map(({ message }) => message).join()).toContain('task "report"');
});

test("a single changed argument neither warns nor halts", async () => {
  const thread = new TestThread();
  const program: Program = async (ctx) => [await ctx.task("pay", String, ctx.ports.ids.next()), ctx.interrupt("ok?")];
  await thread.run(program);
  expect(await thread.answer(program)).toEqual([expect.any(String), true]);
  expect(thread.warnings).toEqual([]);
});

test("a branch that a pause cuts off during plain I/O warns", async () => {
  const thread = new TestThread();
  await thread.run((ctx) =>
    Promise.all([ctx.sleep(dayMs), thread.delay(50).then(() => ctx.task("mail", thread.act, "mail"))]),
  );
  await thread.ports.advance(100);
  expect([thread.warnings, thread.effects]).toEqual([["replay-cut-off"], []]);
});

test("the manual has a section for every error and warning", () => {
  const read = (path: string) => readFileSync(new URL(`../../../../${path}`, import.meta.url), "utf8");
  const reasons = read("src/engine/replay/identity/problems.ts").match(/(?<=\| ")replay-[a-z-]+/g)!;
  expect(
    read("docs/reference/replay.md")
      .match(/(?<=^### )replay-.*/gm)
      ?.toSorted(),
  ).toEqual([...new Set(reasons)].toSorted());
});

test("the warning about a retry names the run and its graph", async () => {
  const thread = new TestThread();
  const policy = { initialInterval: 5.5, jitter: false };
  const runId = await thread.run((ctx) =>
    ctx.task({ name: "charge", retryPolicy: policy }, () => thread.actFlakily("charge")).then(() => ctx.runId),
  );
  expect(thread.ports.lines).toMatchObject([{ fields: { runId, graph: "order", name: "charge", delayMs: 6 } }]);
});

/** A thread pauses under one release of its code, and continues under the next. */
import { describe, expect, test } from "vitest";
import { isInterrupted, workflow } from "../../../../src/mod.ts";
import { type Program, refusedWith, TestThread } from "./test-thread.ts";

/**
 * Builds a release from a list of steps. `pay` is a task and `pay#1` one with an id, `a+b` are concurrent, and `?` is a question.
 * A task's result is its effect, which is its name and a count.
 */
function release(thread: TestThread, steps: string): Program {
  return async (ctx) => {
    const call = (step: string) => {
      const [name, id] = step.split("#") as [string, string?];
      const count = () => thread.effects.filter((effect) => effect.startsWith(name)).length + 1;
      return ctx.task({ name, ...(id && { id }) }, () => thread.act(name + count()));
    };
    const results: string[] = [];
    for (const step of steps.split(" "))
      if (step === "?") ctx.interrupt("ok?");
      else results.push(...(await Promise.all(step.split("+").map(call))));
    return results.join(" ");
  };
}

/** A failed run cancels its children, and a child that is continued asks its question again. */
async function finish(
  thread: TestThread,
  program: Program,
  options?: Parameters<TestThread["run"]>[2],
): Promise<unknown> {
  const result = await thread.run(program, null, options);
  const isChildAsking = isInterrupted(result) && result.__interrupt__.some(({ wait }) => wait?.kind === "child");
  return isChildAsking ? await thread.answer(program, "yes", options) : result;
}

describe("under named replay", () => {
  test.each([
    ["adds a first task", "pay ?", "check pay ?", "check1 pay1", "pay1 check1"],
    ["adds a task between two", "load pay ?", "load check pay ?", "load1 check1 pay1", "load1 pay1 check1"],
    ["adds a later task of the same name", "pay ?", "pay pay ?", "pay1 pay2", "pay1 pay2"],
    ["adds an earlier task with an id", "pay#b ?", "pay#a pay#b ?", "pay2 pay1", "pay1 pay2"],
    ["adds a concurrent task", "pay ?", "mail+pay ?", "mail1 pay1", "pay1 mail1"],
    ["adds a task to each round", "pay pay ?", "log pay log pay ?", "log1 pay1 log2 pay2", "pay1 pay2 log1 log2"],
    ["removes the first task", "log pay ?", "pay ?", "pay1", "log1 pay1"],
    ["removes a concurrent task", "sms+mail pay ?", "mail pay ?", "mail1 pay1", "sms1 mail1 pay1"],
    ["removes one id", "pay#a pay#b ?", "pay#b ?", "pay2", "pay1 pay2"],
    ["removes the question", "pay ? ship", "pay ship", "pay1 ship1", "pay1 ship1"],
    ["reorders tasks", "user cart ?", "cart user ?", "cart1 user1", "user1 cart1"],
    ["reorders ids", "pay#a pay#b ?", "pay#b pay#a ?", "pay2 pay1", "pay1 pay2"],
    ["makes tasks concurrent", "user cart ?", "cart+user ?", "cart1 user1", "user1 cart1"],
    ["moves a task behind the question", "pay ? ship", "? ship pay", "ship1 pay1", "pay1 ship1"],
    ["gives only a later task an id", "pay ? pay", "pay ? pay#b", "pay1 pay2", "pay1 pay2"],
  ])("a deploy %s", async (_, before, after, result, effects) => {
    const thread = new TestThread();
    await thread.run(release(thread, before));
    expect(await thread.answer(release(thread, after))).toBe(result);
    expect(thread.effects.join(" ")).toBe(effects);
    expect(thread.warnings).toEqual([]);
  });

  test.each([
    ["gives a finished task an id", "pay ?", "pay#a ?", "pay1"],
    ["gives the second finished task an id", "pay pay ?", "pay pay#b ?", "pay1 pay2"],
    ["adds a task with an id before a finished one without", "pay ?", "pay#a pay ?", "pay1"],
  ])("a deploy that %s is refused, and the earlier code finishes", async (_, before, after, effects) => {
    const thread = new TestThread();
    await thread.run(release(thread, before));
    await expect(thread.answer(release(thread, after))).rejects.toEqual(refusedWith("replay-id-added"));
    expect(await thread.run(release(thread, before), null)).toBe(effects);
    expect(thread.effects.join(" ")).toBe(effects);
  });

  const child = workflow("paused-review", (_: unknown, ctx) => ctx.interrupt("ok?"));
  const pausedCalls: [string, (options: { id?: string }) => Program][] = [
    ["signal wait", (options) => (ctx) => ctx.waitForSignal("paid", options)],
    ["task", (options) => (ctx) => ctx.task({ name: "review", ...options }, () => ctx.interrupt("ok?"))],
    ["subgraph", (options) => (ctx) => ctx.invoke(child, 1, options)],
    ["child", (options) => (ctx) => ctx.runChild(child, 1, options)],
  ];
  test.each(pausedCalls)("an id for a paused %s is refused", async (kind, call) => {
    const thread = new TestThread();
    if (kind === "child") thread.children = { child };
    await thread.run(call({}));
    await expect(thread.answer(call({ id: "a" }), "yes")).rejects.toEqual(refusedWith("replay-id-added"));
    expect(await finish(thread, call({}))).toBe("yes");
  });
});

test("the deprecated replay option keeps its effect on the version", () => {
  const versionOf = (options: { replay?: "strict" | "named" }) => new TestThread().graph(() => 1, options).plan.version;
  expect(versionOf({ replay: "strict" })).toBe(versionOf({}));
  expect(versionOf({ replay: "named" })).not.toBe(versionOf({}));
});

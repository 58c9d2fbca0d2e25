import { describe, expect, test } from "vitest";
import { type NodeRunContext, raceWaits, workflow } from "../../../../src/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { type Program, refusedWith, TestThread } from "./test-thread.ts";

const latencies = { a: 30, b: 10, c: 20 };
type Item = keyof typeof latencies;
const items = Object.keys(latencies) as Item[];

/** Runs `each` for every item, then asks a question, so that the answer replays it. */
function forEachItem(each: (ctx: NodeRunContext, item: Item) => Promise<unknown>): Program {
  return async (ctx) => [...(await Promise.all(items.map((item) => each(ctx, item)))), ctx.interrupt("ok?")];
}

describe("calls without ids, in ticks", () => {
  test("keep their results in branches of several steps", async () => {
    const thread = new TestThread();
    const program = forEachItem(async (ctx, item) => {
      const loaded = await ctx.task("load", () => thread.act(item, latencies[item]));
      return await ctx.task("mail", () => thread.act(`mail ${loaded}`, 50));
    });
    await thread.run(program);
    expect(await thread.answer(program)).toEqual(["mail a", "mail b", "mail c", true]);
    expect(thread.effects).toEqual(["a", "b", "c", "mail b", "mail c", "mail a"]);
  });

  test.each([
    ["finished", () => undefined],
    ["paused", (ctx: NodeRunContext) => ctx.interrupt("send?")],
  ])("halt if a deploy reorders the %s ones, and continue after a rollback", async (_, inMail) => {
    const thread = new TestThread();
    const release = (checks: boolean) =>
      forEachItem(async (ctx, item) => {
        await ctx.task("load", () => thread.act(item, latencies[item]));
        if (checks) await ctx.task("check", () => thread.delay(100 - latencies[item]));
        return await ctx.task("mail", async () => {
          await thread.delay(50);
          inMail(ctx);
          return item;
        });
      });
    await thread.run(release(false));
    const deployed = thread.answer(release(true), true, { addedTasks: ["check"] });
    await expect(deployed).rejects.toEqual(refusedWith("replay-calls-swapped"));
    let result = await thread.run(release(false), null);
    while ((await thread.open()).length > 0) result = await thread.answer(release(false));
    expect(result).toEqual(["a", "b", "c", true]);
  });

  test("continue if a deploy adds a call before all of the branches", async () => {
    const thread = new TestThread();
    const mail = forEachItem(async (ctx, item) => await ctx.task("mail", () => thread.act(item, latencies[item])));
    const release =
      (...names: string[]): Program =>
      async (ctx) => {
        for (const name of names) await ctx.task(name, () => 1);
        return await mail(ctx);
      };
    await thread.run(release("load"));
    expect(await thread.answer(release("load", "audit"), true, { addedTasks: ["audit"] })).toEqual([...items, true]);
  });

  test("continue in a process that has yet to load what the first execution had cached", async () => {
    const thread = new TestThread();
    const mail = forEachItem(async (ctx, item) => await ctx.task("mail", () => thread.act(item, latencies[item])));
    const afterLoading =
      (load: () => unknown): Program =>
      async (ctx) => {
        await load();
        return await mail(ctx);
      };
    await thread.run(afterLoading(() => undefined));
    expect(await thread.answer(afterLoading(() => thread.delay(5)))).toEqual([...items, true]);
  });

  test("are refused if they wait for the same signal", async () => {
    const program: Program = async (ctx) => {
      await ctx.task("load", () => 1);
      return await Promise.all(items.map(async () => await ctx.waitForSignal("paid")));
    };
    await expect(new TestThread().run(program)).rejects.toEqual(refusedWith("replay-needs-id"));
  });
});

describe("calls without ids, after plain I/O", () => {
  test("are refused in branches, even if they never overlap", async () => {
    const thread = new TestThread();
    const program = forEachItem(async (ctx, item) => {
      await thread.delay(latencies[item]);
      return await ctx.task("mail", () => thread.act(item));
    });
    await expect(thread.run(program)).rejects.toEqual(refusedWith("replay-needs-id"));
    expect(thread.effects).toEqual(["b"]);
  });

  test.each(["repeated", "cached"])("are accepted in one map and in its later steps, if the I/O is %s", async (io) => {
    const thread = new TestThread();
    const mail = forEachItem(async (ctx, item) => {
      const loaded = await ctx.task("step", () => thread.act(item, latencies[item]));
      return await ctx.task("step", () => thread.act(`mail ${loaded}`));
    });
    const program: Program = (ctx) => thread.delay(5).then(() => mail(ctx));
    await thread.run(program);
    expect(await thread.answer(io === "cached" ? mail : program)).toEqual(["mail a", "mail b", "mail c", true]);
    expect(thread.effects).toHaveLength(6);
  });

  test("are accepted in loops, also in two at once", async () => {
    const thread = new TestThread();
    const program = forEachItem(async (ctx, item) => {
      let text = "";
      for (const round of [1, 2]) {
        await thread.delay(latencies[item]);
        text += await ctx.task(item, () => thread.act(item + round));
      }
      return text;
    });
    await thread.run(program);
    expect(await thread.answer(program)).toEqual(["a1a2", "b1b2", "c1c2", true]);
  });

  test("are refused behind a limiter that another run releases", async () => {
    const thread = new TestThread();
    const released = Promise.withResolvers<void>();
    const graph = thread.graph(async (ctx) => {
      if (ctx.threadId === "holder") return await ctx.task("hold", () => 1).then(() => released.resolve());
      const mail = () => released.promise.then(async () => await ctx.task("mail", () => 1));
      return await Promise.all([ctx.task("hold", () => 1), ...items.map(mail)]);
    });
    const waiter = graph.invoke(1, { threadId: "waiter" }).catch((thrown: unknown) => thrown);
    await thread.ports.settle(graph.invoke(1, { threadId: "holder" }));
    expect(await thread.ports.settle(waiter)).toEqual(refusedWith("replay-needs-id"));
  });
});

describe("an integer id", () => {
  test("is the same as its digits, for every kind of call", async () => {
    const double = workflow("double", (n: number) => n * 2);
    const thread = Object.assign(new TestThread(), { children: { double } });
    const withId =
      (id: string | number): Program =>
      async (ctx) => [
        await ctx.task({ name: "pay", id }, thread.act, "pay"),
        await ctx.task({ name: "mail", id: () => id }, thread.act, "mail"),
        await ctx.invoke(double, 1, { id }),
        await ctx.runChild(double, 2, { id }),
        await ctx.waitForChild(await ctx.startChild(double, 3), { id }),
        await ctx.sleep(1, { id }),
        ctx.interrupt("ok?", { id }),
        await raceWaits(ctx, { late: { sleep: 0 } }, { id }),
      ];
    await thread.run(withId(0));
    await thread.answer(withId("0"));
    expect(thread.effects).toEqual(["pay", "mail"]);
    expect(thread.warnings).toEqual([]);
  });

  test.each([1.5, Number.NaN, 2 ** 53, ""])("must not be %j", async (id) => {
    const run = new TestThread().run((ctx) => ctx.task({ name: "pay", id }, () => 1));
    await expect(run).rejects.toEqual(errorWith("NodeFailed", {}, 'task "pay": id'));
  });
});

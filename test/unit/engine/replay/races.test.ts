import { describe, expect, test } from "vitest";
import { type NodeRunContext, raceWaits, workflow } from "../../../../src/mod.ts";
import { checkCrashes, virtualPorts } from "../../../../src/testing/mod.ts";
import { Site } from "../../../support/site.ts";
import { dayMs, type Program, refusedWith, TestThread } from "./test-thread.ts";

const resolveAfter = <T>({ ports }: NodeRunContext, ms: number, value: T) =>
  new Promise<T>((resolve) => ports.timers.after(ms, () => resolve(value)));

describe("a task that has lost to a plain timer", () => {
  const confirm = (ctx: NodeRunContext) => ctx.task("confirm", () => resolveAfter(ctx, 60_000, "confirmed"));
  const race = (ctx: NodeRunContext) => Promise.race([confirm(ctx), resolveAfter(ctx, 30_000, "failed")]);
  const nextCalls: [string, Program][] = [
    ["a quick task", (ctx) => ctx.task("mail", () => 1)],
    ["a task that ends after it", (ctx) => ctx.task("mail", () => resolveAfter(ctx, 90_000, 1))],
    ["a question", () => undefined],
  ];

  test.each(nextCalls)("loses in the replay too, before %s", async (_, next) => {
    const thread = new TestThread();
    const program: Program = async (ctx) => {
      const status = await race(ctx);
      await next(ctx);
      return [status, ctx.interrupt("ok?")];
    };
    await thread.run(program);
    expect(await thread.answer(program)).toEqual(["failed", true]);
  });

  test("loses after a crash at any write", async () => {
    const graph = workflow("order", async (_: unknown, ctx) => {
      const status = await race(ctx);
      return [status, await ctx.task("mail", () => resolveAfter(ctx, 90_000, status))];
    });
    const { values } = await checkCrashes({ graph, input: 1, ports: virtualPorts });
    expect(values).toEqual(["failed", "failed"]);
  });

  test("halts if the timer is gone, instead of giving one branch the other's result", async () => {
    const thread = new TestThread();
    const release =
      (readStatus: Program): Program =>
      async (ctx) => {
        const status = await readStatus(ctx);
        return [await ctx.task("mail", () => status), ctx.interrupt("ok?")];
      };
    await thread.run(release(race));
    await expect(thread.answer(release(confirm))).rejects.toEqual(refusedWith("replay-race-changed"));
  });
});

describe("a signal that races a running task", () => {
  const rivals: [string, (ctx: NodeRunContext) => Promise<unknown>][] = [
    ["a task", (ctx) => ctx.task("render", () => resolveAfter(ctx, 20_000, "rendered"))],
    ["an async function", async (ctx) => await ctx.task("render", () => resolveAfter(ctx, 20_000, "rendered"))],
  ];

  async function start(rival: (ctx: NodeRunContext) => Promise<unknown>): Promise<Site> {
    const site = new Site();
    const flow = workflow("flow", async (_: unknown, ctx) => {
      const first = await Promise.race([rival(ctx), ctx.waitForSignal("stop")]);
      await site.task(ctx, "report", String(first));
      await ctx.sleep(dayMs);
      return first;
    });
    await site.deploy({ flow });
    await site.submit("r");
    return site;
  }

  test.each(rivals)("wins against %s if it arrives first, also in later replays", async (_, rival) => {
    const site = await start(rival);
    await site.signal("r", "stop", "stopped");
    expect(await site.ports.settle(site.run("r").result(), { limitMs: 2 * dayMs })).toBe("stopped");
    expect(site.effects).toEqual(["stopped"]);
  });

  test.each(rivals)("loses against %s if it arrives later", async (_, rival) => {
    const site = await start(rival);
    await site.ports.advance(30_000);
    await site.signal("r", "stop", "stopped");
    expect(await site.ports.settle(site.run("r").result(), { limitMs: 2 * dayMs })).toBe("rendered");
    expect(site.effects).toEqual(["rendered"]);
  });
});

async function startFlow(program: (ctx: NodeRunContext, site: Site) => unknown): Promise<Site> {
  const site = new Site();
  await site.deploy({ flow: workflow("flow", (_: unknown, ctx) => program(ctx, site)) });
  await site.submit("r");
  return site;
}

const resultOf = (site: Site) => site.ports.settle(site.run("r").result(), { limitMs: 2 * dayMs });
const warningsOf = ({ ports }: Site) => ports.lines.flatMap(({ level, message }) => (level === "warn" ? message : []));

describe("a loser that hangs", () => {
  const hang = (ctx: NodeRunContext) => ctx.task("ask", () => new Promise(() => {}));
  const inTwoSteps = async (ctx: NodeRunContext) => [await ctx.task("load", () => 1), await hang(ctx)];
  const timer = (ctx: NodeRunContext) => resolveAfter(ctx, 300, undefined);
  const races: [string, Program][] = [
    ["a task, to a timer", (ctx) => Promise.race([hang(ctx), timer(ctx)])],
    ["a task, to a sleep", (ctx) => Promise.race([hang(ctx), ctx.sleep(300)])],
    ["an async function, to a timer", (ctx) => Promise.race([inTwoSteps(ctx), timer(ctx)])],
    ["an async function, to a sleep", (ctx) => Promise.race([inTwoSteps(ctx), ctx.sleep(300)])],
  ];

  test.each(races)("does not delay the return: %s", async (_, race) => {
    expect(await new TestThread().run(async (ctx) => (await race(ctx)) ?? "list price")).toBe("list price");
  });

  test.each(races)("does not block a later signal: %s", async (_, race) => {
    const site = await startFlow(async (ctx) => (await race(ctx)) ?? (await ctx.waitForSignal("price")));
    await site.signal("r", "price", "40");
    expect(await resultOf(site)).toBe("40");
  });

  test("blocks neither a wait's timeout, nor raceWaits, nor a race of waits", async () => {
    const site = await startFlow(async (ctx) => [
      await Promise.race([hang(ctx), timer(ctx)]),
      await ctx.waitForSignal("a", { timeoutMs: 1_000 }),
      await raceWaits(ctx, { b: { signal: "b" }, late: { sleep: dayMs } }),
      await Promise.race([ctx.waitForSignal("c"), ctx.waitForSignal("d"), ctx.sleep(dayMs)]),
      await ctx.waitForSignal("c"),
    ]);
    for (const name of ["d", "c", "b"]) await site.signal("r", name, name);
    expect(await resultOf(site)).toEqual([undefined, undefined, { name: "b", value: "b" }, "d", "c"]);
  });

  test("keeps the signals that were taken beside it across a deploy", async () => {
    const site = new Site();
    const flow = workflow("flow", async (_: unknown, ctx) => {
      await Promise.race([hang(ctx), timer(ctx)]);
      return [await ctx.waitForSignal("item"), await ctx.waitForSignal("item")];
    });
    await site.deploy({ flow });
    await site.submit("r");
    await site.signal("r", "item", "1");
    await site.ports.settle(site.app.close({ drainMs: 0 }));
    await site.deploy({ flow });
    await site.signal("r", "item", "2");
    expect(await resultOf(site)).toEqual(["1", "2"]);
  });

  test("is aborted at the return, also without a store", async () => {
    let signal: AbortSignal | undefined;
    const quote = workflow("quote", (_: unknown, ctx) => {
      const asking = ctx.task("ask", () => new Promise(() => (signal = ctx.signal)));
      return Promise.race([asking, resolveAfter(ctx, 1, "list price")]);
    });
    expect([await quote.invoke(1), signal?.aborted]).toEqual(["list price", true]);
  });

  test("does not keep a failure back", async () => {
    const program: Program = (ctx) =>
      Promise.race([hang(ctx), timer(ctx).then(() => Promise.reject(new Error("late")))]);
    await expect(new TestThread().run(program)).rejects.toThrow("late");
  });

  test("is named in the run's log if it keeps a question back", async () => {
    const site = await startFlow(
      async (ctx) => (await Promise.race([hang(ctx), timer(ctx)])) ?? ctx.interrupt("price?"),
    );
    await site.ports.advance(60_000);
    expect(warningsOf(site)).toEqual([expect.stringMatching(/task "ask".*replay-pause-delayed/)]);
  });
});

test("a loser that is awaited after a later signal gives its result, and runs once", async () => {
  const site = await startFlow(async (ctx, { effects }) => {
    const asking = ctx.task("ask", () => resolveAfter(ctx, 60_000, effects.push("ask")));
    await Promise.race([asking, resolveAfter(ctx, 300, undefined)]);
    return [await ctx.waitForSignal("go"), await asking, await ctx.sleep(dayMs)];
  });
  await site.signal("r", "go", "now");
  expect([await resultOf(site), site.effects]).toEqual([["now", 1, undefined], ["ask"]]);
});

test("a callback beside a race that a task has won is no loser", async () => {
  const thread = new TestThread();
  await thread.run((ctx) => {
    void (async () => await ctx.task("audit", () => thread.delay(500).then(() => thread.act("audit"))))();
    return Promise.race([(async () => await ctx.task("ask", () => 1))(), thread.delay(300)]);
  });
  expect(thread.effects).toEqual(["audit"]);
});

describe("the winner of a race with a timer", () => {
  const release =
    (timerMs: number): Program =>
    async (ctx) => {
      const asking = ctx.task("ask", () => resolveAfter(ctx, 2_500, "quoted"));
      const outcome = await Promise.race([
        asking,
        timerMs ? resolveAfter(ctx, timerMs, "late") : Promise.resolve("late"),
      ]);
      await resolveAfter(ctx, 4_000, undefined);
      return [await ctx.task("tell", () => outcome), ctx.interrupt("ok?"), outcome];
    };

  test.each([
    ["late", 1_000, 1_000],
    ["quoted", 3_000, 0],
  ])("stays %s in a replay", async (winner, firstMs, laterMs) => {
    const thread = new TestThread();
    await thread.run(release(firstMs));
    expect(await thread.answer(release(laterMs))).toEqual([winner, true, winner]);
  });

  test("halts a replay in which it does not end", async () => {
    const thread = new TestThread();
    await thread.run(release(1_000));
    await expect(thread.answer(release(dayMs))).rejects.toEqual(refusedWith("replay-race-changed"));
  });

  test("may change in a retry if no call has followed it", async () => {
    const thread = new TestThread();
    const timeout = (ctx: NodeRunContext) => resolveAfter(ctx, 300, 0).then(() => Promise.reject(new Error("late")));
    const program: Program = (ctx) => Promise.race([ctx.task("ask", thread.act, "ask", 2_000), timeout(ctx)]);
    await expect(thread.run(program)).rejects.toThrow("late");
    expect([await thread.run(program, null), thread.effects]).toEqual(["ask", ["ask"]]);
  });
});

test("a task that awaits an outer signal through a helper gets it", async () => {
  const site = await startFlow((ctx) => {
    const approved = (async () => await ctx.waitForSignal("ok"))();
    return ctx.task("ship", async () => `shipped by ${await approved}`);
  });
  await site.signal("r", "ok", "ada");
  expect(await resultOf(site)).toBe("shipped by ada");
});

test.each([
  ["sleeps", (ctx: NodeRunContext) => ctx.sleep(3_000), "sleep()"],
  ["is in plain I/O", (ctx: NodeRunContext) => resolveAfter(ctx, 1_000, 0), 'task "mail"'],
])("a return that drops a callback which %s logs that", async (_, wait, named) => {
  const site = await startFlow(async (ctx, site) => {
    void (async () => {
      await wait(ctx);
      await site.task(ctx, "mail");
    })();
    return await ctx.task("note", () => "noted");
  });
  expect([await resultOf(site), warningsOf(site)]).toEqual(["noted", [expect.stringContaining(named)]]);
});

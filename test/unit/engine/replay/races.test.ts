import { describe, expect, test } from "vitest";
import {
  Annotation,
  type MemorySaver,
  type NodeRunContext,
  raceWaits,
  START,
  StateGraph,
  workflow,
} from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { checkCrashes, virtualPorts } from "../../../../src/testing/mod.ts";
import { Site } from "../../../support/simulation/site.ts";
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
async function answer(site: Site, value: string): Promise<void> {
  const { status, interrupts } = await site.get("r");
  expect(status).toBe("interrupted");
  await site.act(site.run("r").answer(interrupts.find((each) => String(each.value).endsWith("?"))!.id, value));
}

const mailOf = async ({ options }: Site) =>
  (await (options.store as MemorySaver).waits.readMail("r")).messages.map(({ key }) => key);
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

  const quote = async (ctx: NodeRunContext) => await ctx.task("quote", () => resolveAfter(ctx, 100, "quoted"));
  const lateSecondStep = async (ctx: NodeRunContext) => [
    await ctx.task("load", () => resolveAfter(ctx, 200, 1)),
    await hang(ctx),
  ];
  test.each<[string, (ctx: NodeRunContext) => Promise<unknown>[]]>([
    ["before the winner", (ctx) => [inTwoSteps(ctx), quote(ctx)]],
    ["after the winner", (ctx) => [quote(ctx), inTwoSteps(ctx), timer(ctx)]],
    ["beside a task", (ctx) => [inTwoSteps(ctx), ctx.task("quote", () => resolveAfter(ctx, 100, "quoted"))]],
    ["that hangs after the win", (ctx) => [quote(ctx), lateSecondStep(ctx)]],
  ])("does not block the return if a task has won: an async function %s", async (_, members) => {
    const program: Program = async (ctx) => {
      const winner = await Promise.race(members(ctx));
      return await ctx.task("save", () => resolveAfter(ctx, 500, winner));
    };
    expect(await new TestThread().run(program)).toBe("quoted");
  });

  test("is not confused with the work that follows a task which started beside the race", async () => {
    const sent: string[] = [];
    await new TestThread().run(async (ctx) => {
      const price = ctx.task("price", () => resolveAfter(ctx, 10, 1));
      const user = ctx.task("user", () => resolveAfter(ctx, 50, "ada"));
      await Promise.race([price, resolveAfter(ctx, dayMs, 0)]);
      const mail = async (to: string) => sent.push(await ctx.task("mail", () => resolveAfter(ctx, 600, to)));
      void mail(await user);
      await ctx.task("note", () => 1);
    });
    expect(sent).toEqual(["ada"]);
  });

  test.each(["before", "after"])("is not confused with unawaited callbacks that start %s the winner", async (place) => {
    const sent: string[] = [];
    await new TestThread().run(async (ctx) => {
      const mail = async (to: string) => sent.push(await ctx.task("mail", () => resolveAfter(ctx, 20_000, to)));
      if (place === "before") ["ada", "bob"].forEach(mail);
      const price = ctx.task("price", () => resolveAfter(ctx, 10, 1));
      if (place === "after") ["ada", "bob"].forEach(mail);
      const members = [price, resolveAfter(ctx, dayMs, 0)];
      await Promise.race(place === "before" ? members.reverse() : members);
    });
    expect(sent).toEqual(["ada", "bob"]);
  });

  test.each<[string, (ctx: NodeRunContext) => Promise<unknown>]>([
    ["awaits two tasks together", (ctx) => Promise.all([hang(ctx), hang(ctx)])],
    [
      "awaits two functions in turn",
      async (ctx) => {
        const [first, second] = [1, 2].map(async () => await hang(ctx));
        return [await first, await second];
      },
    ],
    [
      "awaits its first function last",
      async (ctx) => {
        const [first, second] = [1, 2].map(async () => await hang(ctx));
        return [await second, await first];
      },
    ],
    ["passes on only its result", (ctx) => new Promise((resolve) => void inTwoSteps(ctx).then(resolve))],
    ["has a fallback task", (ctx) => inTwoSteps(ctx).catch(() => ctx.task("fallback", () => 1))],
    ["cleans up with plain I/O", (ctx) => inTwoSteps(ctx).finally(() => resolveAfter(ctx, 10, 0))],
    [
      "has a callback that clears a timer",
      (ctx) => {
        const asking = inTwoSteps(ctx);
        void asking.finally(() => undefined);
        return asking;
      },
    ],
  ])("is not taken for a callback if its function %s", async (_, ask) => {
    const program: Program = async (ctx) => (await Promise.race([ask(ctx), timer(ctx)])) ?? "list price";
    expect(await new TestThread().run(program)).toBe("list price");
  });

  test.each<[string, (ctx: NodeRunContext) => Promise<unknown>]>([
    ["a task", (ctx) => hang(ctx)],
    ["a signal", (ctx) => ctx.waitForSignal("price")],
  ])("cannot change the result by catching the cancellation of %s", async (_, ask) => {
    const program: Program = async (ctx) => {
      const quote = { status: "pending" };
      const fill = async () => {
        try {
          await ask(ctx);
        } catch {
          quote.status = "failed";
        }
      };
      await Promise.race([fill(), ctx.task("list price", () => resolveAfter(ctx, 300, 0))]);
      return quote;
    };
    expect(await new TestThread().run(program)).toEqual({ status: "pending" });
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

  test.each([{}, { timeout: dayMs }])("is aborted at the return, also without a store, with %j", async (options) => {
    let signal: AbortSignal | undefined;
    const quote = workflow({ name: "quote", ...options }, (_: unknown, ctx) => {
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

  test.each(races)("does not keep a question back: %s", async (_, race) => {
    const site = await startFlow(async (ctx) => {
      const price = (await race(ctx)) ?? ctx.interrupt("price?");
      return [price, await ctx.task("note", () => 1), ctx.interrupt("sure?")];
    });
    await site.ports.advance(10_000);
    await answer(site, "40");
    await answer(site, "yes");
    expect(await resultOf(site)).toEqual(["40", 1, "yes"]);
    expect(await mailOf(site)).toEqual([]);
  });

  test("outlives a question if the store refuses a lease renewal just after the pause", async () => {
    const site = new Site();
    const store = site.options.store as MemorySaver;
    const commit = store.commit.bind(store);
    store.commit = async (commits) => {
      const results = await commit(commits);
      if (commits.some(({ finish }) => finish?.pause)) await sleep(site.ports.timers, 5_000);
      return results;
    };
    let starts = 0;
    const flow = workflow("flow", async (_: unknown, ctx) => {
      const asking = ctx.task("ask", () => resolveAfter(ctx, 100_000, ++starts));
      await Promise.race([asking, resolveAfter(ctx, 300, "late")]);
      return [ctx.interrupt("Wait for it?"), await asking];
    });
    await site.deploy({ flow });
    await site.submit("r");
    await site.ports.advance(200_000);
    await answer(site, "yes");
    expect(await resultOf(site)).toEqual(["yes", 1]);
  });

  test("does not keep a question back with only a checkpointer", async () => {
    const thread = new TestThread();
    const program: Program = async (ctx) => (await Promise.race([hang(ctx), timer(ctx)])) ?? ctx.interrupt("price?");
    await thread.run(program);
    expect(await thread.answer(program, "40")).toBe("40");
  });

  const inner = workflow("inner", (_: unknown, ctx) => ctx.waitForSignal("price"));
  const raceThenWait: Program = async (ctx) =>
    (await Promise.race([hang(ctx), ctx.sleep(300)])) ?? (await ctx.waitForSignal("price"));
  test.each<[string, Program]>([
    [
      "a task",
      (ctx) => Promise.race([hang(ctx), timer(ctx)]).then(() => ctx.task("t", () => ctx.waitForSignal("price"))),
    ],
    ["a subgraph", (ctx) => Promise.race([inTwoSteps(ctx), timer(ctx)]).then(() => ctx.invoke(inner, 1))],
    ["the task that it belongs to", (ctx) => ctx.task("t", () => raceThenWait(ctx))],
  ])("does not block a wait in %s", async (_, program) => {
    const site = await startFlow(program);
    await site.signal("r", "price", "40");
    expect(await resultOf(site)).toBe("40");
  });

  test("does not block a wait in a node", async () => {
    const site = new Site();
    const flow = new StateGraph({ price: Annotation<unknown>() })
      .addNode("quote", async (_, ctx) => ({ price: await raceThenWait(ctx) }))
      .addEdge(START, "quote")
      .compile({ name: "flow" });
    await site.deploy({ flow });
    await site.submit("r", {});
    await site.signal("r", "price", "40");
    expect(await resultOf(site)).toEqual({ price: "40" });
  });

  test("lets a waiting run pause after five minutes, so that a deploy can check it", async () => {
    const site = await startFlow(raceThenWait);
    await site.ports.advance(300_000);
    expect((await site.get("r")).status).toBe("interrupted");
    expect(await site.findings({ flow: workflow("flow", (_: unknown, ctx) => raceThenWait(ctx)) })).toEqual([
      "continues 1: same wait",
    ]);
  });

  test("is named in the run's log if it keeps the return back behind a timeout without a race", async () => {
    const site = await startFlow(
      (ctx) => new Promise((resolve, reject) => [hang(ctx), timer(ctx)].map((each) => each.then(resolve, reject))),
    );
    await site.ports.advance(60_000);
    expect(warningsOf(site)).toEqual([expect.stringMatching(/task "ask".*replay-return-delayed/)]);
  });

  test.each<[string, Program, string]>([
    ["return", () => "list price", "succeeded"],
    ["failure", () => Promise.reject(new Error("no price")), "failed"],
  ])("does not block a %s if it has a catch callback", async (_, next, status) => {
    const site = await startFlow(async (ctx) => {
      const asking = hang(ctx);
      asking.catch(() => undefined);
      await Promise.race([asking, timer(ctx)]);
      return await next(ctx);
    });
    await site.ports.advance(61_000);
    expect((await site.get("r")).status).toBe(status);
  });

  test("gets a minute to end before the return if it has a catch callback", async () => {
    const thread = new TestThread();
    await thread.run(async (ctx) => {
      const mailing = ctx.task("mail", () => thread.delay(50_000).then(() => thread.act("mail")));
      mailing.catch(() => undefined);
      await Promise.race([mailing, timer(ctx)]);
    });
    expect(thread.effects).toEqual(["mail"]);
  });

  test("is named in the run's log if it has calls of its own, and so keeps a question back", async () => {
    const site = await startFlow(
      async (ctx) => (await Promise.race([ctx.task("all", () => hang(ctx)), timer(ctx)])) ?? ctx.interrupt("price?"),
    );
    await site.ports.advance(60_000);
    expect(warningsOf(site)).toEqual([expect.stringMatching(/task "all".*replay-pause-delayed/)]);
  });
});

describe("a loser that outlives a pause", () => {
  /** The task takes 100 seconds, and the run has paused after 40. */
  async function start(finish: (ctx: NodeRunContext) => unknown = () => "quoted", options = {}) {
    const site = new Site();
    const signals: AbortSignal[] = [];
    const flow = workflow({ name: "flow", ...options }, async (_: unknown, ctx) => {
      const asking = ctx.task("ask", async () => {
        await resolveAfter(ctx, 100_000, signals.push(ctx.signal));
        return await finish(ctx);
      });
      await Promise.race([asking, resolveAfter(ctx, 20_000, undefined)]);
      await ctx.task("note", () => 1);
      return ctx.interrupt("wait?") === "yes" ? await asking.catch(String) : "list price";
    });
    await site.deploy({ flow });
    await site.submit("r");
    await site.ports.advance(37_000);
    return { site, flow, aborted: () => signals.map((signal) => signal.aborted) };
  }

  test.each([0, 200_000])("runs once and gives its result, with an answer after %i ms", async (delayMs) => {
    const { site, aborted } = await start();
    await site.ports.advance(delayMs);
    await answer(site, "yes");
    expect([await resultOf(site), aborted(), await mailOf(site)]).toEqual(["quoted", [false], []]);
  });

  test("gives its error to another process", async () => {
    const { site, flow, aborted } = await start(() => Promise.reject(new RangeError("sold out")));
    await site.ports.advance(200_000);
    await site.deploy({ flow });
    await answer(site, "yes");
    expect([await resultOf(site), aborted()]).toEqual(["RangeError: sold out", [false]]);
  });

  test("runs again if its worker has closed", async () => {
    const { site, flow, aborted } = await start();
    await site.ports.settle(site.app.close({ drainMs: 0 }));
    await site.deploy({ flow });
    await answer(site, "yes");
    expect([await resultOf(site), aborted()]).toEqual(["quoted", [true, false]]);
  });

  test("stores no fallback for a call that the pause has refused", async () => {
    const { site } = await start((ctx) => ctx.task("parse", () => "parsed").catch(() => "fallback"));
    await site.ports.advance(200_000);
    await answer(site, "yes");
    expect(await resultOf(site)).toBe("parsed");
  });

  test.each([
    ["returns", (site: Site) => answer(site, "no")],
    ["is cancelled", (site: Site) => site.act(site.run("r").cancel())],
  ])("is aborted when the run %s", async (_, end) => {
    const { site, aborted } = await start();
    await end(site);
    await site.ports.advance(30_000);
    expect([aborted(), await mailOf(site)]).toEqual([[true], []]);
  });

  test.each([
    ["no", "list price", true],
    ["yes", "quoted", false],
  ])("is aborted under the workflow's timeout only if the run leaves it: %s", async (reply, result, isAborted) => {
    const { site, aborted } = await start(undefined, { timeout: dayMs });
    await answer(site, reply);
    await site.ports.advance(30_000);
    expect([await resultOf(site), aborted()]).toEqual([result, [isAborted]]);
  });
});

describe("a slow loser that is awaited after a question", () => {
  type Act = (effect: string, ms: number) => Promise<string>;
  const pay = (ctx: NodeRunContext, act: Act) => ctx.task("pay", act, "pay", 310_000);

  test.each<[string, (ctx: NodeRunContext, act: Act) => Promise<unknown>, string[]]>([
    [
      "repeats no effect beside a task of its own",
      (ctx, act) => ctx.task("all", () => Promise.all([act("upload", 330_000), pay(ctx, act)])),
      ["upload", "pay"],
    ],
    [
      "runs no catch block around a task of its own that succeeds",
      (ctx, act) => ctx.task("all", () => pay(ctx, act).catch(() => act("refund", 1))),
      ["pay"],
    ],
    [
      "calls no separate catch callback if it succeeds",
      (ctx, act) => {
        const paying = pay(ctx, act);
        paying.catch(() => act("refund", 1));
        return paying;
      },
      ["pay"],
    ],
  ])("%s", async (_, work, expectedEffects) => {
    const site = await startFlow(async (ctx, { effects }) => {
      const working = work(ctx, (effect, ms) => resolveAfter(ctx, ms, effects.push(effect)).then(() => effect));
      await Promise.race([working, resolveAfter(ctx, 300, undefined)]);
      return ctx.interrupt("wait?") && (await working);
    });
    await site.ports.advance(331_000);
    await answer(site, "yes");
    await resultOf(site);
    expect(site.effects).toEqual(expectedEffects);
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

  test.each([
    ["may change", false, "ask"],
    ["stays", true, "late"],
  ])("%s in a retry if its loser has ended during plain I/O", async (_, hasCall, winner) => {
    const thread = new TestThread();
    const release =
      (fails: boolean): Program =>
      async (ctx) => {
        const asking = ctx.task("ask", thread.act, "ask", 2_000);
        const first = await Promise.race([asking, resolveAfter(ctx, 300, "late")]);
        await thread.delay(4_000);
        if (hasCall) await ctx.task("tell", () => first);
        if (fails) throw new Error("down");
        return [first, ctx.interrupt("ok?")];
      };
    await expect(thread.run(release(true))).rejects.toThrow("down");
    await thread.run(release(false), null);
    expect([await thread.answer(release(false)), thread.effects]).toEqual([[winner, true], ["ask"]]);
  });

  test("may change in a retry if no call has followed it", async () => {
    const thread = new TestThread();
    const timeout = (ctx: NodeRunContext) => resolveAfter(ctx, 300, 0).then(() => Promise.reject(new Error("late")));
    const program: Program = (ctx) => Promise.race([ctx.task("ask", thread.act, "ask", 2_000), timeout(ctx)]);
    await expect(thread.run(program)).rejects.toThrow("late");
    expect([await thread.run(program, null), thread.effects]).toEqual(["ask", ["ask"]]);
  });
});

test.each([
  ["rerun", "hangs", "quoted"],
  ["rerun", "ends late", "quoted"],
  ["keep", "ends late", "late"],
] as const)("a retry with siblings %s from a task that has lost to a timer and %s", async (siblings, kind, winner) => {
  let isDown = true;
  const site = await startFlow(async (ctx) => {
    const latencyMs = isDown ? { hangs: dayMs, "ends late": 400 }[kind] : 10;
    const asking = ctx.task("ask", () => resolveAfter(ctx, latencyMs, "quoted"));
    const first = await Promise.race([asking, resolveAfter(ctx, 300, "late")]);
    const told = await ctx.task("tell", () => first);
    await ctx.task("book", () => resolveAfter(ctx, 500, 0).then(() => isDown && Promise.reject(new Error("down"))));
    return [first, told];
  });
  await expect(resultOf(site)).rejects.toThrow("down");
  isDown = false;
  const options = { from: { name: "ask" }, siblings };
  const { confirm } = await site.act(site.run("r").previewRetry(options));
  await site.act(site.run("r").retry({ ...options, confirm }));
  expect(await resultOf(site)).toEqual([winner, winner]);
});

test.each<[string, (approved: Promise<unknown>, ctx: NodeRunContext) => unknown]>([
  ["passes the pause on", (approved) => approved],
  ["has a fallback", (approved) => approved.catch(() => "nobody")],
  ["has a fallback task", (approved, ctx) => approved.catch(() => ctx.task("default", () => "nobody"))],
  ["wraps errors", (approved) => approved.catch(() => Promise.reject(new Error("unapproved")))],
])("a question pauses the run beside a task that awaits an outer signal through a helper and %s", async (_, read) => {
  const site = await startFlow((ctx) => {
    const approved = (async () => await ctx.waitForSignal("ok"))();
    const ask = async () => (await ctx.task("load", () => resolveAfter(ctx, 10, 0))) || ctx.interrupt("size?");
    return Promise.all([ctx.task("ship", async () => `shipped by ${await read(approved, ctx)}`), ask()]);
  });
  await site.ports.advance(60_000);
  await answer(site, "large");
  await site.signal("r", "ok", "ada");
  expect(await resultOf(site)).toEqual(["shipped by ada", "large"]);
});

test("a slow task beside a helper's signal and a question runs once", async () => {
  const site = await startFlow((ctx, { effects }) => {
    const pack = async () => {
      for (let second = 0; second < 62; second++) await resolveAfter(ctx, 1_000, 0);
      return effects.push("pack");
    };
    const ask = async () => (await ctx.task("load", () => 0)) || ctx.interrupt("size?");
    return Promise.all([(async () => await ctx.waitForSignal("ok"))(), ctx.task("pack", pack), ask()]);
  });
  await site.ports.advance(62_000);
  await answer(site, "large");
  await site.signal("r", "ok", "ada");
  expect([await resultOf(site), site.effects]).toEqual([["ada", 1, "large"], ["pack"]]);
});

test("a task that awaits another one only after its pause stores no fallback", async () => {
  const thread = new TestThread();
  const program: Program = async (ctx) => {
    const approved = ctx.task("approve", () => ctx.interrupt("who?"));
    const ship = ctx.task("ship", () => thread.delay(50).then(() => approved.catch(() => "nobody")));
    await Promise.all([ctx.task("bill", async () => await approved), approved]);
    return await ship;
  };
  await thread.run(program);
  expect(await thread.answer(program, "ada")).toBe("ada");
});

test("a task that awaits a wait only after the function's failure stores no fallback", async () => {
  const thread = new TestThread();
  const program: Program = async (ctx) => {
    const paid = ctx.waitForSignal("paid");
    const ship = ctx.task("ship", () => thread.delay(50).then(() => paid.catch(() => "nobody")));
    return (await Promise.all([ship, ctx.task("load", thread.actFlakily, "load")]))[0];
  };
  await expect(thread.run(program)).rejects.toThrow("outage");
  await thread.run(program, null);
  expect(await thread.answer(program, "ada")).toBe("ada");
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

test.each<[string, (ctx: NodeRunContext) => Promise<unknown>, (ctx: NodeRunContext) => unknown]>([
  ["a plain timer", (ctx) => resolveAfter(ctx, 2_000, 0), () => undefined],
  ["a sleep", (ctx) => ctx.sleep(2_000), () => undefined],
  ["a task", (ctx) => ctx.task("hedge", () => 0), (ctx) => ctx.sleep(1_000)],
])(
  "a replay after a crash waits for a long plain timer beside a hung task that has lost to %s",
  async (_, win, next) => {
    let mailCount = 0;
    const program = async (ctx: NodeRunContext) => {
      await Promise.race([ctx.task("ask", () => new Promise(() => {})), win(ctx)]);
      await resolveAfter(ctx, 45_000, 0);
      await next(ctx);
      await ctx.task("mail", () => ++mailCount);
      return await ctx.waitForSignal("ok");
    };
    const site = await startFlow(program);
    await site.ports.advance(50_000);
    expect(mailCount).toBe(1);
    await site.ports.settle(site.app.close({ drainMs: 0 }));
    await site.deploy({ flow: workflow("flow", (_: unknown, ctx) => program(ctx)) });
    await site.signal("r", "ok", "ada");
    expect([await resultOf(site), mailCount]).toEqual(["ada", 1]);
  },
);

test.each([
  ["finishes", () => "quoted"],
  ["fails", () => Promise.reject(new Error("down"))],
])("a plain timer stays the winner after a crash if its loser %s before the next call", async (_, end) => {
  const program = async (ctx: NodeRunContext) => {
    const asking = ctx.task("ask", () => resolveAfter(ctx, 4_000, 0).then(end));
    const first = await Promise.race([asking, resolveAfter(ctx, 2_000, "late")]);
    return await resolveAfter(ctx, 8_000, first);
  };
  const site = await startFlow(program);
  await site.ports.advance(6_000);
  await site.ports.settle(site.app.close({ drainMs: 0 }));
  await site.deploy({ flow: workflow("flow", (_: unknown, ctx) => program(ctx)) });
  expect(await resultOf(site)).toBe("late");
});

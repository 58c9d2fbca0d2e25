/** The time and the random values that a body reads after a plain timer or plain I/O, and the waits that count from that time. */
import { describe, expect, test } from "vitest";
import { raceWaits, repeatable, type WorkflowContext, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { hourMs, Site } from "../../../support/simulation/site.ts";

type Context = WorkflowContext<string>;
/** `execution` counts from 0. */
type Body = (ctx: Context, io: (ms: number) => Promise<void>, execution: number) => unknown;

const read = () => [Date.now(), Math.random(), crypto.randomUUID()];

async function start(body: Body, options: object = {}): Promise<Site> {
  const site = new Site();
  let executionCount = 0;
  const io = (ms: number) => sleep(site.ports.timers, ms);
  const flow = workflow({ name: "flow", ...options }, (_: string, ctx) => body(ctx, io, executionCount++));
  await site.deploy({ flow });
  await site.submit("r");
  return site;
}

/** Returns what the body has returned in its first execution, and in a replay an hour later. */
async function executeTwice(body: Body): Promise<unknown[]> {
  const seen: unknown[] = [];
  const site = await start(async (ctx, ...rest) => {
    seen.push(await body(ctx, ...rest));
    await ctx.task("use", () => true);
    await ctx.waitForSignal("go");
  });
  await site.ports.advance(hourMs);
  await site.signal("r", "go");
  await site.ports.settle(site.run("r").result());
  return seen;
}

describe("a replay reads the same values", () => {
  test.each<[string, Body]>([
    [
      "after I/O that takes another time",
      async (_, io, n) => [read(), await io(10 + n * 50).then(read), await io(7).then(read)],
    ],
    ["after repeatable", (_, io, n) => repeatable(() => io(10 + n)).then(read)],
    [
      "after I/O that only the first execution needs",
      async (_, io, n) => [read(), n === 0 && void (await io(10)), read()].filter(Boolean),
    ],
    [
      "after I/O that only the replay needs",
      async (_, io, n) => [read(), n === 1 && void (await io(10)), read()].filter(Boolean),
    ],
    [
      "after I/O that ends before a task at first, and after it in the replay",
      async (ctx, io) => {
        const slow = ctx.task("slow", () => io(100));
        return [await io(10).then(read), await slow.then(read)];
      },
    ],
    [
      "after I/O that ends before the loser of a race at first",
      async (ctx, io) => {
        await Promise.race([10, 100].map((ms) => ctx.task({ name: "mirror", id: ms }, () => io(ms))));
        const values = await io(10).then(read);
        await ctx.task("slow", () => io(200));
        return values;
      },
    ],
    [
      "between calls that it does not await yet",
      async (ctx, io) => {
        const first = await io(10).then(read);
        const slow = ctx.task("slow", () => io(100));
        return [first, await io(10).then(read), await slow.then(read)];
      },
    ],
    [
      "in a polling loop with more turns than are stored",
      async (_, io) => {
        const deadlineMs = Date.now() + 1_200;
        while (Date.now() < deadlineMs) await io(1);
        return Date.now();
      },
    ],
  ])("%s", async (_name, body) => {
    const [first, replayed] = await executeTwice(body);
    expect(replayed).toEqual(first);
  });

  test("if an attempt that has timed out stores the task's result first", async () => {
    const seen: unknown[] = [];
    const retryPolicy = { maxAttempts: 2, initialInterval: 1, logWarning: false, retryOn: () => true };
    const body: Body = async (ctx, io, execution) => {
      await ctx.task("slow", () => io(execution === 0 ? 130 : 80));
      if (execution > 0) seen.push(read());
      await ctx.waitForSignal("go");
    };
    const site = await start(body, { retryPolicy, timeout: 100 });
    await site.signal("r", "go");
    expect(seen).toEqual([seen[0], seen[0]]);
  });
});

test("the time advances with plain I/O, so a stored deadline is compared with a stored time", async () => {
  const elapsed = await executeTwice(async (ctx, io) => {
    const startMs = Date.now();
    await ctx.task("poll", () => "pending");
    await io(500);
    return Math.round((Date.now() - startMs) / 100);
  });
  expect(elapsed).toEqual([5, 5]);
});

test("a polling loop that a deploy has added to the past comes to an end", async () => {
  const isOver = await executeTwice(async (_, io, execution) => {
    const deadlineMs = Date.now() + execution * 60_000;
    while (Date.now() < deadlineMs) await io(1);
    return true;
  });
  expect(isOver).toEqual([true, true]);
});

test("a callback that outlives the body gets the real values", async () => {
  const late: string[] = [];
  const site = await start(async (ctx, io, execution) => {
    if (execution < 2) void io(500).then(() => late.push(crypto.randomUUID()));
    for (const _ of [1, 2]) await ctx.waitForSignal("go");
  });
  await site.signal("r", "go");
  await site.ports.advance(1_000);
  expect(new Set(late).size).toBe(2);
});

describe("after a retry, a duration counts from the time that the body has read", () => {
  const waits: Record<string, (ctx: Context, ms: number) => unknown> = {
    sleep: (ctx, ms) => ctx.sleep(ms),
    waitForSignal: (ctx, timeoutMs) => ctx.waitForSignal("go", { timeoutMs }),
    interrupt: (ctx, timeoutMs) => ctx.interrupt("ok?", { timeoutMs, onTimeout: "late" }),
    raceWaits: (ctx, ms) => raceWaits(ctx, { late: { sleep: ms }, go: { signal: "go" } }),
  };
  const countHours = async (wait: (ctx: Context, deadlineMs: number) => unknown) => {
    let deadlineMs = 0;
    const site = await start(async (ctx, _, execution) => {
      await ctx.task("open", () => true);
      if (execution === 0) throw new Error("a bug");
      await wait(ctx, deadlineMs);
      return Math.round((Date.now() - deadlineMs) / hourMs);
    });
    deadlineMs = site.ports.clock.wallMs() + 5 * hourMs;
    await site.ports.advance(3 * hourMs);
    await site.act(site.run("r").retry());
    await site.ports.advance(6 * hourMs);
    return await site.ports.settle(site.run("r").result());
  };

  test.each(Object.entries(waits))("in %s", async (_name, wait) => {
    expect(await countHours((ctx, deadlineMs) => wait(ctx, deadlineMs - Date.now()))).toBeCloseTo(0);
  });

  test("and from the real time if it has read none", async () => {
    expect(await countHours((ctx) => ctx.sleep(5 * hourMs))).toBe(3);
  });
});

test("a duration counts from the real time if plain I/O has passed since the body read its clock", async () => {
  const site = await start(async (ctx, io) => {
    Date.now();
    await io(60_000);
    return await ctx.waitForSignal("go", { timeoutMs: 50_000 });
  });
  await site.ports.advance(90_000);
  expect((await site.get("r")).status).toBe("interrupted");
});

describe("a replay that draws another number of UUIDs", () => {
  const drawKeyOnce = (execution: number) => [execution === 0 && crypto.randomUUID(), crypto.randomUUID()];

  test.each<[string, Body]>([
    ["halts before a task", (ctx, _, n) => ctx.task("mail", (_ids) => true, drawKeyOnce(n))],
    ["halts at a wait", (_, __, n) => drawKeyOnce(n)],
    ["halts after plain I/O", (_, io, n) => io(10).then(() => drawKeyOnce(n))],
    ["halts if the draws follow the call", (ctx, _, n) => Promise.all([ctx.task("load", () => true), drawKeyOnce(n)])],
  ])("%s", async (_name, body) => {
    const site = await start(async (ctx, ...rest) => {
      await body(ctx, ...rest);
      await ctx.waitForSignal("go");
    });
    await site.signal("r", "go");
    const halt = { details: { reason: "replay-uuids-shifted" } };
    await expect(site.ports.settle(site.run("r").result())).rejects.toMatchObject(halt);
  });

  test.each<[string, Body]>([
    ["continues if it draws none", (_, __, n) => n === 0 && crypto.randomUUID()],
    ["continues if the first execution drew none", (_, __, n) => n === 1 && crypto.randomUUID()],
    [
      "continues if the other draws are a logger's, in a later turn",
      (ctx, io, n) => {
        crypto.randomUUID();
        void io(5).then(() => drawKeyOnce(n));
        return ctx.task("slow", () => io(100));
      },
    ],
  ])("%s", async (_name, body) => {
    expect(await executeTwice(body)).toHaveLength(2);
  });
});

import { describe, expect, test } from "vitest";
import { type NodeRunContext, workflow } from "../../../../src/mod.ts";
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

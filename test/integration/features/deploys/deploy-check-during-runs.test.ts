/** The deploy check of runs that are executing, and its advice for a removed task. */
import { isStepCount } from "ai";
import { describe, expect, test, vi } from "vitest";
import { z } from "zod";
import { type MemorySaver, type NodeRunContext, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { durableTurn, generateText } from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";
import { hourMs, Site } from "../../../support/simulation/site.ts";

const flow = (body: (ctx: NodeRunContext) => unknown, options: object = {}) => ({
  flow: workflow({ name: "flow", ...options }, (_: string, ctx) => body(ctx)),
});

describe("unchanged code passes", () => {
  test("while a turn is answering, whose body is not executed again", async () => {
    const [entered, release] = [Promise.withResolvers<void>(), Promise.withResolvers<string>()];
    const model = scriptedModel(({ prompt }) => (prompt.at(-1)!.role === "tool" ? "Sunny." : toolCall("weather", {})));
    const execute = () => {
      entered.resolve();
      return release.promise;
    };
    const tools = { weather: { inputSchema: z.object({}), execute } };
    const body = vi.fn(
      async (prompt: string) => (await generateText({ model, tools, prompt, stopWhen: isStepCount(3) })).text,
    );
    const app = await inApp({ chat: durableTurn({ name: "chat" }, body) });
    const answer = app.graphs.chat("How is the weather?");
    await entered.promise;

    expect(await app.checkDeploy({ strict: true })).toMatchObject({ ok: true, groups: [{ cause: "running" }] });
    release.resolve("sunny");
    expect(await answer).toBe("Sunny.");
    expect(body).toHaveBeenCalledOnce();
  });

  test.each([true, false])("during a retry from a task that keeps later results (with ids: %s)", async (hasIds) => {
    const site = new Site();
    let isRepaired = false;
    const graphs = flow(async (ctx) => {
      const totals: (number | null)[] = [];
      for (const id of ["a", "b", "c"]) {
        const extract = () => (id !== "a" ? 1 : isRepaired ? sleep(site.ports.timers, hourMs).then(() => 2) : null);
        totals.push(await ctx.task({ name: "extract", ...(hasIds && { id }) }, extract));
      }
      return totals.map((total) => total!.toFixed());
    });
    await site.deploy(graphs);
    await site.submit("r");
    isRepaired = true;
    const options = { from: { name: "extract", ...(hasIds ? { id: "a" } : { index: 0 }) }, siblings: "keep" } as const;
    const { confirm } = await site.act(site.run("r").previewRetry(options));
    await site.act(site.run("r").retry({ ...options, confirm }));

    expect(await site.findings(graphs)).toEqual(["unchecked 1: running"]);
    expect(await site.act(site.run("r").result())).toEqual(["2", "1", "1"]);
  });

  test("if a workflow is about to throw after its last task, though code that throws before it does not", async () => {
    const site = new Site();
    const define = (throwsAt: string) =>
      flow(async (ctx) => {
        for (const name of ["start", "first", "second"]) {
          if (name !== "start") await ctx.task(name, () => 1);
          if (name === throwsAt) throw new TypeError("The order is empty");
        }
        await ctx.task("slow", () => sleep(site.ports.timers, hourMs));
      });
    await site.deploy(define("never"));
    await site.submit("r");

    expect(await site.findings(define("second"))).toEqual(["unchecked 1: running"]);
    for (const name of ["start", "first"])
      expect(await site.findings(define(name))).toEqual(["refused 1: throws TypeError"]);
  });

  test("if a run wakes between the reads of its record and of its checkpoint", async () => {
    const site = new Site();
    const graphs = flow(async (ctx) => {
      await ctx.waitForSignal("go");
      await ctx.task("first", () => 1);
      await ctx.task("second", () => sleep(site.ports.timers, hourMs));
    });
    await site.deploy(graphs);
    await site.submit("r");
    const saver = site.options.store as MemorySaver;
    const get = saver.get.bind(saver);
    vi.spyOn(saver, "get").mockImplementationOnce(async (...args) => {
      await site.app.runs.signal({ threadId: "r", name: "go" });
      await sleep(site.ports.timers, 3_000);
      return await get(...args);
    });

    expect(await site.findings(graphs)).toEqual(["unchecked 1: running"]);
  });

  test("if a failover takes back a run's pause, and the run is at its wait again when its record is read", async () => {
    const site = new Site();
    const graphs = flow(async (ctx) => {
      await ctx.task("work", () => 1);
      await ctx.waitForSignal("go");
    });
    await site.deploy(graphs);
    await site.submit("r");
    const saver = site.options.store as MemorySaver;
    const head = (await saver.get("r", ""))!;
    const writesBeforePause = head.writes.filter(({ kind }) => kind !== "interrupt");
    vi.spyOn(saver, "get").mockResolvedValueOnce({ ...head, writes: writesBeforePause });

    expect(await site.findings(graphs)).toEqual(["continues 1: same wait"]);
  });
});

test("a task that was removed with its wait halts the run, and the check and the error name addedTasks", async () => {
  const site = new Site();
  const define = (isShortened: boolean, options?: object) =>
    flow(async (ctx) => {
      if (!isShortened) await site.task(ctx, "remind").then(() => ctx.sleep(hourMs));
      await site.task(ctx, "close");
    }, options);
  await site.deploy(define(false));
  await site.submit("r");
  const advice = expect.stringContaining('addedTasks: ["close"]');
  expect((await site.check(define(true))).groups).toMatchObject([{ cause: 'new task "close"', fix: advice }]);

  await site.deploy(define(true));
  await expect(site.act(site.run("r").result())).rejects.toMatchObject({ message: advice });
  await site.deploy(define(true, { addedTasks: ["close"] }));
  await site.act(site.run("r").retry());
  expect(site.effects).toEqual(["remind", "close"]);
});

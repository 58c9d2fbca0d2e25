/** `ctx.patched`, its lists, and the refusals of changes that it does not guard. */

import { tool as sdkTool, ToolLoopAgent } from "ai";
import { describe, expect, onTestFinished, test } from "vitest";
import { z } from "zod";
import {
  Agent,
  Annotation,
  Command,
  MemorySaver,
  type NodeRunContext,
  type PatchContext,
  raceWaits,
  START,
  StateGraph,
  tool,
  workflow,
} from "../../../../src/mod.ts";
import { durable, toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { checkCrashes, scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { createReplica } from "../../../support/replica.ts";
import { hourMs, Site } from "../../../support/simulation/site.ts";
import { until } from "../../../support/wait.ts";

type Context = NodeRunContext & PatchContext;

const silent = { logger: { log() {} } };

/** Returns the code before and after a deploy that adds the patch `p`. */
function releases(body: (ctx: Context, isPatched: () => boolean, input: string) => unknown, options: object = {}) {
  const define = (isNew: boolean) =>
    workflow({ name: "flow", patches: isNew ? ["p"] : [], ...options }, (input: string, ctx) =>
      body(ctx, () => isNew && ctx.patched("p"), input),
    );
  return [{ flow: define(false) }, { flow: define(true) }] as const;
}

describe("ctx.patched", () => {
  test("lets concurrent branches decide as they arrive", async () => {
    const site = new Site();
    const branch = async (ctx: Context, isPatched: () => boolean, id: string) => {
      await ctx.waitForSignal(`start ${id}`);
      const name = isPatched() ? "new" : "old";
      await ctx.task({ name, id }, () => void site.effects.push(`${name} ${id}`));
      await ctx.waitForSignal(`end ${id}`);
    };
    const [before, after] = releases((ctx, isPatched) =>
      Promise.all(["a", "b"].map((id) => branch(ctx, isPatched, id))),
    );
    await site.deploy(before);
    await site.submit("r");
    await site.signal("r", "start b");
    await site.deploy(after);
    for (const name of ["start a", "end b", "end a"]) await site.signal("r", name);
    expect([site.effects, (await site.get("r")).status]).toEqual([["old b", "new a"], "succeeded"]);
  });

  test("is false before a child that the run waits for, and true after it, also in a retry of the run", async () => {
    const site = new Site();
    const child = workflow("child", (_: number, ctx) => ctx.sleep(hourMs, { id: "work" }));
    const seen: boolean[][] = [];
    let isBroken = true;
    const [before, after] = releases(async (ctx, isPatched) => {
      const first = isPatched();
      await ctx.runChild(child, 1, { id: "c" });
      if (isBroken) throw new Error("A bug");
      seen.push([first, isPatched()]);
    });
    await site.deploy({ ...before, child });
    await site.submit("r");
    await site.ports.advance(2 * hourMs);
    isBroken = false;
    await site.deploy({ ...after, child });
    await site.act(site.app.runs.retry("r"));
    expect(seen).toEqual([[false, true]]);
  });

  test.each([false, true])("counts a stored failed attempt as the past (pause: %s)", async (pause) => {
    const site = new Site();
    const retryPolicy = { maxAttempts: 2, initialInterval: 120_000, jitter: false, pause };
    const [before, after] = releases((ctx, isPatched) => {
      const name = isPatched() ? "new" : "old";
      return ctx.task({ name, retryPolicy }, () => {
        if (site.effects.push(name) === 1) throw new Error("An outage");
      });
    });
    await site.deploy(before);
    await site.submit("r");
    await site.deploy(after);
    await site.ports.advance(hourMs);
    expect([site.effects, (await site.get("r")).status]).toEqual([["old", "old"], "succeeded"]);
  });

  test("is true for the calls that a retry from a task discards", async () => {
    const site = new Site();
    const [before, after] = releases(async (ctx, isPatched) => {
      await site.task(ctx, "quote");
      const isNew = isPatched();
      await ctx.sleep(1_000, { id: "pause" });
      if (!isNew) throw new Error("A bug");
    });
    await site.deploy(before);
    await site.submit("r");
    await site.deploy(after);
    const from = { name: "quote" };
    const { confirm } = await site.act(site.run("r").previewRetry({ from }));
    await site.act(site.run("r").retry({ from, confirm }));
    await site.ports.advance(10_000);
    expect([site.effects, (await site.get("r")).status]).toEqual([["quote", "quote"], "succeeded"]);
  });

  test("decides again in each round of continueAsNew", async () => {
    const site = new Site();
    const define = (isNew: boolean) => ({
      flow: workflow({ name: "flow", patches: isNew ? ["p"] : [] }, async (round: number, ctx) => {
        await site.task(ctx, isNew && ctx.patched("p") ? "new" : "old");
        await ctx.waitForSignal("go");
        return round < 2 ? ctx.continueAsNew(round + 1) : "done";
      }),
    });
    await site.deploy(define(false));
    await site.submit("r", 0);
    await site.signal("r", "go");
    expect(await site.findings(define(true))).toEqual(['continues 1: old branch of patched("p")']);
    await site.deploy(define(true));
    await site.signal("r", "go");
    expect(site.effects).toEqual(["old", "old", "new"]);
    expect(await site.findings(define(true))).toEqual(["continues 1: same wait"]);
  });

  test.each(["patches", "retiredPatches"])(
    "has one result after a crash at any write, if listed in %s",
    async (list) => {
      const graph = workflow({ name: "flow", [list]: ["p"] }, (_: number, ctx) =>
        Promise.all(
          ["a", "b"].map(async (id, index) => {
            await ctx.sleep(5 * index, { id });
            return await ctx.task({ name: String(ctx.patched("p")), id }, () => ctx.patched("p"));
          }),
        ),
      );
      expect((await checkCrashes({ graph, input: 1 })).values).toEqual([true, true]);
    },
  );

  test("needs an id that is listed once", async () => {
    const patch = (_: number, ctx: Context) => ctx.patched("p");
    await expect(workflow("b", patch).invoke(1)).rejects.toHaveProperty("cause", invalidField("patched", '"p"'));
    expect(() => workflow({ name: "c", patches: "p" as never }, patch)).toThrow(invalidField("patches"));
    expect(() => workflow({ name: "d", patches: ["p"], retiredPatches: ["p"] }, patch)).toThrow(
      invalidField("retiredPatches"),
    );
    expect(workflow({ name: "e", patches: ["p"] }, patch).plan.version).toBe(workflow("e", patch).plan.version);
  });

  const model = () => scriptedModel([toolCall("refund", {}), "Done."]);
  const input = z.object({});
  type Execute = (ctx: PatchContext & Pick<Context, "interrupt">) => unknown;
  test.each(
    Object.entries({
      builder: (execute: Execute, patches: string[], checkpointer: MemorySaver) => {
        const refund = tool({ name: "refund", description: "Refunds", input, execute: (_, ctx) => execute(ctx) });
        return Agent.builder("shop")
          .llm(model())
          .tools([refund])
          .checkpoint(checkpointer)
          .replay("named")
          .patches(patches)
          .build().graph;
      },
      durable: (execute: Execute, patches: string[], checkpointer: MemorySaver) => {
        const refund = sdkTool({ inputSchema: input, execute: async (_, options) => execute(toolContext(options)) });
        const agent = new ToolLoopAgent({ model: model(), tools: { refund } });
        return durable(agent, { name: "shop", checkpointer, replay: "named", patches }).graph;
      },
    }),
  )("works in a tool of a %s agent", async (_, build) => {
    const [saver, seen] = [new MemorySaver(), [] as unknown[]];
    const prompt = { messages: [{ role: "user", content: "Refund it." }] } as never;
    await build((ctx) => ctx.interrupt("ok?"), [], saver).invoke(prompt, { threadId: "t" });
    const execute: Execute = (ctx) => seen.push(ctx.patched("p"), ctx.interrupt("ok?"), ctx.patched("p"));
    await build(execute, ["p"], saver).invoke(new Command({ resume: "yes" }), { threadId: "t" });
    expect(seen).toEqual([false, "yes", true]);
  });
});

describe("a run that meets code without its branch", () => {
  const lists = { old: {}, both: { patches: ["p"] }, retired: { retiredPatches: ["p"] }, clean: {} };
  function define(effects: string[], release: keyof typeof lists, options: object = {}) {
    const inner = workflow("inner", async (_: number, ctx) => {
      const isNew = release === "clean" || (release !== "old" && ctx.patched("p"));
      await ctx.task(isNew ? "new" : "old", () => void effects.push(isNew ? "new" : "old"));
      await ctx.waitForSignal("go");
    });
    const cleanup = () => void effects.push("cleanup");
    const flow = workflow({ name: "flow", cleanup, ...lists[release], ...options }, (_: string, ctx) =>
      ctx.invoke(inner, 1).catch(() => ctx.task("refund", () => void effects.push("refund"))),
    );
    return { flow };
  }

  test.each([
    ["both", "old", "new", 'has taken the patch "p"'],
    ["both", "clean", "new", 'has taken the patch "p"'],
    ["old", "retired", "old", 'old branch of the patch "p"'],
  ] as const)(
    "of %s stays queued under %s, says why, and continues without a retry",
    async (first, wrong, effect, why) => {
      const site = new Site();
      await site.deploy(define(site.effects, first));
      await site.submit("r");
      expect((await site.check(define(site.effects, wrong))).groups).toMatchObject([{ verdict: "refused", ok: false }]);
      await site.deploy(define(site.effects, wrong));
      await site.signal("r", "go");
      await site.ports.advance(30_000);
      expect(await site.act(site.app.runs.get("r"))).toMatchObject({
        status: "queued",
        attempt: 2,
        waiting: { message: expect.stringContaining(why) },
      });
      await site.deploy(define(site.effects, "both"));
      await site.ports.advance(60_000);
      expect([site.effects, (await site.get("r")).status]).toEqual([[effect], "succeeded"]);
    },
  );

  test("can be cancelled, which runs its cleanup", async () => {
    const site = new Site();
    await site.deploy(define(site.effects, "both"));
    await site.submit("r");
    await site.deploy(define(site.effects, "old"));
    await site.signal("r", "go");
    await site.act(site.run("r").cancel());
    expect([site.effects, (await site.get("r")).status]).toEqual([["new", "cleanup"], "cancelled"]);
  });

  test("is adopted by a replica that has the patch", async () => {
    const [store, effects] = [new MemoryStore(), [] as string[]];
    const start = async (release: keyof typeof lists) => {
      const graphs = define(effects, release);
      const app = createReplica({
        graphs,
        store: new MemorySaver({ store }),
        takeoverMs: 1_000,
        ...silent,
      });
      onTestFinished(() => app.close());
      await app.start();
      return app;
    };
    const first = await start("both");
    await first.graphs.flow.invoke("r", { threadId: "r", runId: "r", onWait: "return" });
    await first.close();
    const old = await start("old");
    await old.graphs.flow.signal("r", "go");
    const hasNeed = async () => (await old.runs.get("r").catch(() => undefined))?.history.at(-1)?.needs;
    expect(await until(hasNeed, { what: "the old replica to hand the run off" })).toEqual(["patch:flow:p"]);
    await (await start("both")).graphs.flow.run("r").result();
    expect(effects).toEqual(["new"]);
  });

  test("fails with only a checkpointer, and keeps its answer", async () => {
    const checkpointer = new MemorySaver();
    const [old, next] = releases((ctx, isPatched) => [isPatched(), ctx.interrupt("ok?")], { checkpointer });
    await next.flow.invoke("r", { threadId: "t" });
    const answer = old.flow.invoke(new Command({ resume: "yes" }), { threadId: "t" });
    await expect(answer).rejects.toMatchObject({ details: { reason: "replay-patch-unknown", patch: "p" } });
    expect(await next.flow.invoke(null, { threadId: "t" })).toEqual([true, "yes"]);
  });

  test("the check says when each step of retiring the patch is safe", async () => {
    const site = new Site();
    const neededBy = async (release: keyof typeof lists) => (await site.check(define([], release))).patches;
    for (const release of ["old", "both"] as const) {
      await site.deploy(define(site.effects, release));
      await site.submit(release);
    }
    expect(await neededBy("both")).toMatchObject([
      { graph: "flow", id: "p", state: "active", neededBy: 1, unknown: 0 },
    ]);
    await site.signal("old", "go");
    expect(await neededBy("both")).toMatchObject([{ neededBy: 0, advice: expect.stringContaining("retiredPatches") }]);
    await site.deploy(define(site.effects, "retired"));
    await site.submit("retired");
    expect(await neededBy("retired")).toMatchObject([{ state: "retired", neededBy: 1 }]);
    await site.signal("both", "go");
    expect(await neededBy("retired")).toMatchObject([{ neededBy: 0, unknown: 0 }]);
    await site.deploy(define(site.effects, "clean"));
    await site.signal("retired", "go");
    expect([site.effects, (await site.get("retired")).status]).toEqual([["old", "new", "new"], "succeeded"]);
  });
});

describe("a change without a patch", () => {
  const timeout = { sleep: 50 * hourMs };
  const changes: Record<string, [reason: string, body: (ctx: Context, isNew: boolean) => Promise<unknown>]> = {
    "a race gains a branch": [
      "replay-race-changed",
      (ctx, isNew) => raceWaits(ctx, { paid: { signal: "go" }, timeout, ...(isNew && { void: { signal: "void" } }) }),
    ],
    "Promise.race becomes raceWaits": [
      "replay-race-changed",
      (ctx, isNew) =>
        isNew
          ? raceWaits(ctx, { paid: { signal: "go" }, timeout })
          : Promise.race([ctx.waitForSignal("go"), ctx.sleep(timeout.sleep)]),
    ],
    "a sleep is removed": [
      "replay-sleep-shifted",
      async (ctx, isNew) => {
        if (!isNew) await ctx.sleep(1_000);
        await ctx.task("welcome", () => {});
        await ctx.sleep(hourMs);
        await ctx.task("warn", () => {});
        await ctx.sleep(2 * hourMs);
      },
    ],
    "a sleep gets an id": ["replay-id-added", (ctx, isNew) => ctx.sleep(hourMs, isNew ? { id: "trial" } : {})],
  };
  const shapes: Record<
    string,
    (body: (ctx: Context) => Promise<unknown>, act: () => undefined) => Record<string, object>
  > = {
    "catch and cleanup": (body, act) => ({
      flow: workflow({ name: "flow", cleanup: act }, (_: object, ctx) =>
        body(ctx).catch(() => ctx.task("refund", act)),
      ),
    }),
    "error handler": (body, act) => ({
      flow: new StateGraph({ out: Annotation<unknown>() })
        .addNode("bill", async (_, ctx) => ({ out: await ctx.task("load", () => 1).then(() => body(ctx)) }), {
          errorHandler: act,
        })
        .addEdge(START, "bill")
        .compile({ name: "flow", replay: "named" }),
    }),
  };

  describe.each(Object.entries(shapes))("passes its %s", (_, wrap) => {
    test.each(Object.entries(changes))("if %s, and continues after a rollback", async (_, [reason, body]) => {
      const site = new Site();
      const define = (isNew: boolean) =>
        wrap(
          (ctx) => body(ctx, isNew),
          () => void site.effects.push("acted"),
        );
      await site.deploy(define(false));
      await site.submit("r", {});
      expect((await site.check(define(true))).ok).toBe(false);
      await site.deploy(define(true));
      await site.signal("r", "go");
      await site.ports.advance(1.5 * hourMs);
      expect((await site.get("r")).error).toMatchObject({
        details: { reason },
        message: expect.stringContaining("ctx.patched"),
      });
      expect(await site.findings(define(false))).toEqual(["unchecked 1: refused earlier"]);
      await site.deploy(define(false));
      await site.act(site.app.runs.retry("r"));
      await site.ports.advance(3 * hourMs);
      expect([site.effects, (await site.get("r")).status]).toEqual([[], "succeeded"]);
    });
  });

  test("runs its cleanup once it is cancelled", async () => {
    const site = new Site();
    const [, body] = changes["a race gains a branch"]!;
    const define = (isNew: boolean) =>
      shapes["catch and cleanup"]!(
        (ctx) => body(ctx, isNew),
        () => void site.effects.push("cleanup"),
      );
    await site.deploy(define(false));
    await site.submit("r", {});
    await site.deploy(define(true));
    await site.signal("r", "go");
    await site.act(site.run("r").cancel());
    expect([site.effects, await site.findings(define(true))]).toEqual([["cleanup"], []]);
  });

  test("does not refuse random sleeps among added and moved tasks", async () => {
    const site = new Site();
    const define = (steps: string) => ({
      flow: workflow("flow", async (_: string, ctx) => {
        for (const name of steps)
          await (name === "z" ? ctx.sleep(hourMs + ctx.ports.random.next()) : site.task(ctx, name));
      }),
    });
    await site.deploy(define("azbzczdze"));
    await site.submit("r");
    await site.ports.advance(2.5 * hourMs);
    await site.deploy(define("xbzyazczdze"));
    await site.ports.advance(3 * hourMs);
    expect(site.effects.join("")).toBe("abcxyde");
  });
});

/** What replay accepts and refuses in programs that set no option. */
import { describe, expect, test } from "vitest";
import { entrypoint, type NodeRunContext } from "../../../../src/mod.ts";
import { dayMs, type Program, refusedWith, retryPolicy, TestThread } from "./test-thread.ts";

describe("a repeated call without an id", () => {
  const fanOut = (thread: TestThread, ctx: NodeRunContext, items: string[]) =>
    Promise.all(items.map(async (item) => await ctx.task("pay", (name: string) => thread.act(name), item)));

  test.each([false, true])("is accepted in one batch (after an await: %s)", async (isAfterAwait) => {
    const thread = new TestThread();
    const program: Program = async (ctx) => {
      if (isAfterAwait) await ctx.task("load", () => 1);
      return [...(await fanOut(thread, ctx, ["a", "b", "c"])), ctx.interrupt("ok?")];
    };
    await thread.run(program);
    expect(await thread.answer(program)).toEqual(["a", "b", "c", true]);
    expect(thread.effects).toEqual(["a", "b", "c"]);
  });

  test("gets no result if its arguments are stored for a later call", async () => {
    const thread = new TestThread();
    const got: unknown[] = [];
    const programFor =
      (items: string[]): Program =>
      async (ctx) => {
        await ctx.task("load", () => 1);
        await Promise.all(
          items.map(async (item) => got.push([item, await ctx.task("pay", (name: string) => name, item)])),
        );
        return ctx.interrupt("ok?");
      };
    await thread.run(programFor(["a", "b"]));
    got.length = 0;
    await expect(thread.answer(programFor(["b", "a"]))).rejects.toEqual(refusedWith("replay-calls-swapped"));
    expect(got).toEqual([]);
  });

  const inTwoSteps = (ctx: NodeRunContext) => {
    const slowly = (item: unknown) => new Promise((resolve) => ctx.ports.timers.after(50, () => resolve(item)));
    return Promise.all([1, 2].map(async (item) => await ctx.task("second", slowly, await slowly(item))));
  };

  test("is refused in branches that have awaited plain I/O", async () => {
    await expect(new TestThread().run(inTwoSteps)).rejects.toEqual(refusedWith("replay-needs-id"));
  });

  test("is accepted there in a run that nothing can replay", async () => {
    const { ports } = new TestThread();
    const graph = entrypoint({ name: "once", ports }, (_: unknown, ctx) => inTwoSteps(ctx));
    expect(await ports.settle(graph.invoke(0))).toEqual([1, 2]);
  });
});

describe("an interrupt whose value changes in every replay", () => {
  test("halts after two unused answers, and a retry asks again", async () => {
    const thread = new TestThread();
    let count = 0;
    const program: Program = (ctx) => ctx.interrupt(`draft ${++count}`);
    await thread.run(program);
    await thread.answer(program);
    await expect(thread.answer(program)).rejects.toEqual(refusedWith("replay-answer-unused"));
    const repaired: Program = async (ctx) => ctx.interrupt(await ctx.task("draft", () => `draft ${++count}`));
    await thread.run(repaired, null);
    expect(await thread.answer(repaired, "yes")).toBe("yes");
  });
});

describe("a retry after a finished subgraph", () => {
  const options = { retryPolicy };
  const programWith = (thread: TestThread, id: (ctx: NodeRunContext) => string | undefined): Program => {
    const draft = entrypoint("draft", (input: number) => thread.act(`draft ${input}`));
    return async (ctx) => {
      const given = id(ctx);
      const output = await ctx.invoke(draft, ctx.retryAttempt, given ? { id: given } : {});
      if (ctx.retryAttempt === 1) throw new Error("rejected");
      return output;
    };
  };

  test("fails if it gives other input, and shows both fixes", async () => {
    const thread = new TestThread();
    await expect(
      thread.run(
        programWith(thread, () => undefined),
        "start",
        options,
      ),
    ).rejects.toEqual(refusedWith("replay-input-changed", '{ id: "once" }', "{ id: String(ctx.retryAttempt) }"));
  });

  test("fails in a retried task too, and for another context", async () => {
    const readModel = entrypoint("draft", (_: unknown, ctx) => ctx.context.model);
    const program: Program = (ctx) =>
      ctx.task({ name: "write", retryPolicy }, async () => {
        await readModel.invoke("same", { context: { model: ctx.retryAttempt } });
        throw new Error("rejected");
      });
    await expect(new TestThread().run(program)).rejects.toEqual(refusedWith("replay-input-changed"));
  });

  test.each([
    ["a constant id keeps the first output", () => "once", ["draft 1"]],
    ["an id from the attempt runs it again", (ctx: NodeRunContext) => String(ctx.retryAttempt), ["draft 1", "draft 2"]],
  ])("%s, without a warning", async (_, id, effects) => {
    const thread = new TestThread();
    expect(await thread.run(programWith(thread, id), "start", options)).toBe(effects.at(-1));
    expect([thread.effects, thread.warnings]).toEqual([effects, []]);
  });

  test("a replay after a pause is no retry", async () => {
    const thread = new TestThread();
    const stamp = entrypoint("stamp", (nowMs: number) => nowMs);
    let nowMs = 0;
    const program: Program = async (ctx) => {
      if (ctx.retryAttempt === 1) throw new Error("outage");
      return [await ctx.invoke(stamp, ++nowMs), ctx.interrupt("ok?")];
    };
    await thread.run(program, "start", options);
    expect(await thread.answer(program, true, options)).toEqual([1, true]);
  });
});

describe("a retry after a failed subgraph", () => {
  const options = { retryPolicy };
  const failingOnce = (thread: TestThread) =>
    entrypoint("draft", async (input: number, ctx) => {
      await thread.actFlakily("draft");
      return [input, ctx.context.model];
    });

  test.each<[string, (body: Program) => Program, object]>([
    ["a workflow", (body) => body, options],
    ["a task", (body) => (ctx) => ctx.task({ name: "write", retryPolicy }, () => body(ctx)), {}],
  ])("fails if %s gives it other input", async (_, wrap, given) => {
    const thread = new TestThread();
    const draft = failingOnce(thread);
    const program = wrap((ctx) => ctx.invoke(draft, ctx.retryAttempt));
    await expect(thread.run(program, "start", given)).rejects.toEqual(
      refusedWith("replay-input-changed", '{ id: "once" }', "{ id: String(ctx.retryAttempt) }"),
    );
    expect(thread.effects).toEqual(["draft"]);
  });

  test("fails too if the first attempt has timed out", async () => {
    const thread = new TestThread();
    const slow = entrypoint("slow", (input: number) => thread.act(`slow ${input}`, 1_000));
    const program: Program = (ctx) =>
      ctx.task({ name: "write", retryPolicy, timeout: 100 }, () => ctx.invoke(slow, ctx.retryAttempt));
    await expect(thread.run(program)).rejects.toEqual(refusedWith("replay-input-changed"));
  });

  test.each([
    ["a constant id keeps the first input", () => "once", 1],
    ["an id from the attempt takes the new input", (ctx: NodeRunContext) => String(ctx.retryAttempt), 2],
  ])("%s", async (_, id, input) => {
    const thread = new TestThread();
    const draft = failingOnce(thread);
    const program: Program = (ctx) => ctx.invoke(draft, ctx.retryAttempt, { id: id(ctx) });
    expect(await thread.run(program, "start", options)).toEqual([input, undefined]);
  });

  test("continues it with another context", async () => {
    const thread = new TestThread();
    const draft = failingOnce(thread);
    const program: Program = (ctx) => draft.invoke(0, { context: { model: ctx.retryAttempt } });
    expect(await thread.run(program, "start", options)).toEqual([0, 2]);
  });

  test("starts it with the new input in a run that is not stored", async () => {
    const thread = new TestThread();
    const { ports } = thread;
    const draft = failingOnce(thread);
    const graph = entrypoint({ name: "once", ports, retryPolicy }, (_: number, ctx) =>
      ctx.invoke(draft, ctx.retryAttempt),
    );
    expect(await ports.settle(graph.invoke(0))).toEqual([2, undefined]);
  });

  test("a replay after its pause is no retry", async () => {
    const thread = new TestThread();
    const ask = entrypoint("ask", (nowMs: number, ctx) => [nowMs, ctx.interrupt("ok?")]);
    let nowMs = 0;
    const program: Program = (ctx) => {
      if (ctx.retryAttempt === 1) throw new Error("outage");
      return ctx.invoke(ask, ++nowMs);
    };
    await thread.run(program, "start", options);
    expect(await thread.answer(program, true, options)).toEqual([1, true]);
  });
});

describe("a retry after a failed child", () => {
  const run = (input: (ctx: NodeRunContext) => number, id?: (ctx: NodeRunContext) => string) => {
    const thread = new TestThread();
    const draft = entrypoint("draft", (given: number) => thread.actFlakily("draft").then(() => given));
    thread.children = { draft };
    return thread.run((ctx) => ctx.runChild(draft, input(ctx), id ? { id: id(ctx) } : {}), "start", { retryPolicy });
  };
  const attempt = (ctx: NodeRunContext) => ctx.retryAttempt;

  test("fails if it gives other input", async () => {
    await expect(run(attempt)).rejects.toEqual(refusedWith("replay-input-changed", '{ id: "once" }'));
  });

  test("continues it with the same input, or as an id says", async () => {
    expect(await run(() => 7)).toBe(7);
    expect(await run(attempt, () => "once")).toBe(1);
    expect(await run(attempt, (ctx) => String(ctx.retryAttempt))).toBe(2);
  });
});

describe("a sleep that nothing waits for does not pause the run", () => {
  test.each<[string, (ctx: NodeRunContext) => unknown]>([
    ["one that has lost a race", (ctx) => Promise.race([ctx.task("quick", () => 1), ctx.sleep(30 * dayMs)])],
    ["one that is never awaited", (ctx) => void ctx.sleep(30 * dayMs)],
  ])("%s", async (_, start) => {
    const thread = new TestThread();
    const program: Program = async (ctx) => {
      await start(ctx);
      return await thread.act("plain I/O", 100);
    };
    expect(await thread.run(program)).toBe("plain I/O");
  });
});

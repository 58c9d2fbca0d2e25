import { describe, expect, test, vi } from "vitest";
import {
  Annotation,
  isGraphInterrupt,
  isInterrupted,
  type NodeRunContext,
  raceWaits,
  START,
  StateGraph,
  workflow,
} from "../../../../src/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { dayMs, type Program, TestThread } from "./test-thread.ts";

const subgraph = (program: Program) => workflow("inner", (_: number, ctx) => program(ctx));
const graphOf = (node: Program) =>
  new StateGraph(Annotation.Root({ done: Annotation<boolean>() }))
    .addNode("work", async (_, ctx) => void (await node(ctx as NodeRunContext)))
    .addEdge(START, "work")
    .compile({ name: "graph" });

const sleep: Program = (ctx) => ctx.sleep(dayMs);
const ask: Program = (ctx) => ctx.interrupt("ok?");
const race: Program = (ctx) => raceWaits(ctx, { asked: { interrupt: "ok?" }, late: { sleep: dayMs } });
const retryLater: Program = (ctx) =>
  ctx.task({ name: "call", retryPolicy: { pause: true, initialInterval: dayMs, logWarning: false } }, () => {
    throw new Error("outage");
  });
const children = {
  sleeper: workflow("sleeper", (_: number, ctx) => sleep(ctx)),
  asker: workflow("asker", (_: number, ctx) => ask(ctx)),
};

/** Records what the program's `catch` and `finally` blocks see. */
function guarded(thread: TestThread, program: Program): Program {
  return async (ctx) => {
    try {
      return await program(ctx);
    } catch (error) {
      thread.effects.push(isGraphInterrupt(error) ? "pause" : String(error));
      throw error;
    } finally {
      thread.effects.push("finally");
    }
  };
}

describe("a workflow that pauses", () => {
  test.each<[string, Program]>([
    ["a sleep", sleep],
    ["a signal wait", (ctx) => ctx.waitForSignal("paid", { timeoutMs: dayMs })],
    ["raceWaits", race],
    ["a child", (ctx) => ctx.runChild(children.sleeper, 1)],
    ["a started child", async (ctx) => ctx.waitForChild(await ctx.startChild(children.sleeper, 1))],
    ["a child that asks", (ctx) => ctx.runChild(children.asker, 1)],
    ["a subgraph that sleeps", (ctx) => ctx.invoke(subgraph(sleep), 1)],
    ["a subgraph whose node sleeps", (ctx) => ctx.invoke(graphOf(sleep), {})],
    ["a subgraph with raceWaits", (ctx) => ctx.invoke(subgraph(race), 1)],
    [
      "a subgraph whose child asks",
      (ctx) =>
        ctx.invoke(
          subgraph((inner) => inner.runChild(children.asker, 1)),
          1,
        ),
    ],
    ["several waits", (ctx) => Promise.allSettled([sleep(ctx), ctx.waitForSignal("paid")])],
  ])("is dropped at %s", async (_, wait) => {
    const thread = Object.assign(new TestThread(), { children });
    expect(isInterrupted(await thread.run(guarded(thread, wait)))).toBe(true);
    expect(thread.effects).toEqual([]);
  });

  test.each<[string, Program]>([
    ["a question", ask],
    ["a long retry delay", retryLater],
    ["a task that sleeps", (ctx) => ctx.task("wait", () => sleep(ctx))],
    ["a subgraph that asks", (ctx) => ctx.invoke(subgraph(ask), 1)],
    ["a subgraph with a long retry delay", (ctx) => ctx.invoke(subgraph(retryLater), 1)],
  ])("unwinds at %s", async (_, wait) => {
    const thread = new TestThread();
    expect(isInterrupted(await thread.run(guarded(thread, wait)))).toBe(true);
    expect(thread.effects).toEqual(["pause", "finally"]);
  });

  test.each<[string, (inner: Program) => Program]>([
    ["task", (inner) => (ctx) => ctx.task("wait", () => inner(ctx))],
    ["node", (inner) => (ctx) => ctx.invoke(graphOf(inner), {})],
  ])("unwinds a %s that sleeps", async (_, enclose) => {
    const thread = new TestThread();
    await thread.run(enclose(guarded(thread, sleep)));
    expect(thread.effects).toEqual(["pause", "finally"]);
  });

  test("keeps a wait pending while another branch asks", async () => {
    const thread = new TestThread();
    await thread.run((ctx) => Promise.all([guarded(thread, sleep)(ctx), thread.delay(1).then(() => ask(ctx))]));
    expect(thread.effects).toEqual([]);
  });

  test.each<[string, Program]>([
    ["a wait", sleep],
    ["a wait in an async function", async (ctx) => await sleep(ctx)],
  ])("is not continued by a plain timer that races %s", async (_, wait) => {
    const thread = new TestThread();
    const program: Program = async (ctx) => {
      await Promise.race([wait(ctx), thread.delay(5_000)]);
      await ctx.task("ship", thread.act, "ship");
    };
    await thread.run(guarded(thread, program));
    await thread.ports.advance(10_000);
    expect(thread.effects).toEqual([]);
  });

  test("unwinds a task that awaits a wait only after that has been dropped", async () => {
    const thread = new TestThread();
    const program: Program = (ctx) => {
      const payment = ctx.waitForSignal("paid");
      const ship = guarded(thread, () => thread.delay(50).then(async () => await payment));
      return Promise.all([ctx.task("ship", () => ship(ctx)), thread.delay(10).then(() => ask(ctx))]);
    };
    expect(isInterrupted(await thread.run(program))).toBe(true);
    expect(thread.effects).toEqual(["pause", "finally"]);
  });

  test("does not see an invalid answer to a wait", async () => {
    const thread = new TestThread();
    const validate = (value: unknown) => (value === "yes" ? { value } : { issues: [{ message: "must be yes" }] });
    const schema = { "~standard": { version: 1, vendor: "test", validate } } as const;
    const program = guarded(thread, (ctx) => ctx.waitForSignal("paid", { schema }));
    await thread.run(program);
    await expect(thread.answer(program, "no")).rejects.toEqual(errorWith("InvalidArgument"));
    expect([await thread.answer(program, "yes"), thread.effects]).toEqual(["yes", ["finally"]]);
  });
});

describe("a loop that swallows a pause", () => {
  function loop(call: Program): { program: Program; caught: unknown[] } {
    const caught: unknown[] = [];
    const program: Program = async (ctx) => {
      for (;;) {
        try {
          return await call(ctx);
        } catch (error) {
          caught.push(error);
        }
      }
    };
    return { program, caught };
  }

  test.each<[string, Program]>([
    ["question", ask],
    ["question in a helper", async (ctx) => ask(ctx)],
    ["task", retryLater],
  ])("ends after 20 refusals of a %s", async (_, call) => {
    const { program, caught } = loop(call);
    expect(isInterrupted(await new TestThread().run(program))).toBe(true);
    expect(caught).toHaveLength(21);
    expect(String(caught[0])).toContain("if (isGraphInterrupt(error)) throw error");
  });

  test.each<[string, (inner: Program) => Program, Program]>([
    ["in a node", (inner) => (ctx) => ctx.invoke(graphOf(inner), {}), ask],
    ["if each call is in a new branch", (inner) => inner, (ctx) => Promise.resolve().then(() => ask(ctx))],
  ])("also ends %s", async (_, enclose, call) => {
    expect(isInterrupted(await new TestThread().run(enclose(loop(call).program)))).toBe(true);
  });

  test("is not assumed for calls in many branches, or in one batch", async () => {
    const thread = new TestThread();
    const items = Array.from({ length: 50 }, (_, id) => id);
    const program: Program = async (ctx) => {
      const send = (id: number) => ctx.task({ name: "send", id }, () => id);
      await (retryLater(ctx) as Promise<void>).catch(() => undefined);
      await Promise.allSettled(items.map((id) => Promise.resolve(id).then(send)));
      await Promise.allSettled(items.map(send));
      thread.effects.push("unwound");
    };
    await thread.run(program);
    expect(thread.effects).toEqual(["unwound"]);
  });

  test("is not assumed for the jobs of a queue, each of which starts in the context of the last", async () => {
    const thread = new TestThread();
    const program: Program = async (ctx) => {
      await (retryLater(ctx) as Promise<void>).catch(() => undefined);
      for (let id = 0; id < 50; id++) await ctx.task({ name: "send", id }, () => id).catch(() => undefined);
      for (let id = 0; id < 50; id++) await ctx.task("mail", String, id).catch(() => undefined);
      thread.effects.push("unwound");
    };
    await thread.run(program);
    expect(thread.effects).toEqual(["unwound"]);
  });

  test("is reported with its run at once if it never awaits", async () => {
    using printed = vi.spyOn(console, "error").mockImplementation(() => undefined);
    let runId = "";
    await new TestThread().run((ctx) => {
      runId = ctx.runId;
      while (printed.mock.calls.length === 0) {
        try {
          BigInt(ask(ctx) as string);
        } catch {}
      }
    });
    expect(printed.mock.calls).toEqual([[expect.stringMatching(`run ${runId} .*isGraphInterrupt`)]]);
  });
});

/** A deploy that replaces a finished task must not repeat its effect, although nobody has run `agentmatic check`. */
import { describe, expect, test } from "vitest";
import { Annotation, Command, END, entrypoint, type NodeRunContext, START, StateGraph } from "../../../../src/mod.ts";
import { type Program, refusedWith, retryPolicy, TestThread } from "./test-thread.ts";

/** Each word is a task, and `|` a question. `bill=charge` is a task named bill whose effect is the charge. */
function sequence(thread: TestThread, words: string): Program {
  return async (ctx) => {
    for (const [name, effect = name] of words.split(" ").map((word) => word.split("="))) {
      if (name === "|") ctx.interrupt("Ship?");
      else await ctx.task(name!, () => thread.act(effect!));
    }
    return "done";
  };
}

const charge = (thread: TestThread, ctx: NodeRunContext, name: string) => ctx.task(name, () => thread.act("charge"));
const halted = refusedWith("replay-call-replaced", "ctx.patched()", "addedTasks");

describe("a replaced task halts the run, and a rollback finishes it", () => {
  test.each([
    ["charge | ship", "bill=charge | ship"],
    ["charge mail crm | ship", "bill=charge mail crm | ship"],
    ["charge mail | ship", "mail bill=charge | ship"],
    ["mail charge | ship", "track mail bill=charge | ship"],
  ])("from %s to %s", async (before, after) => {
    const thread = new TestThread();
    await thread.run(sequence(thread, before));
    await expect(thread.answer(sequence(thread, after))).rejects.toEqual(halted);
    expect(await thread.run(sequence(thread, before), null)).toBe("done");
    expect(thread.effects).toEqual(before.split(" ").filter((word) => word !== "|"));
  });

  type Wrap = (ctx: NodeRunContext, body: (ctx: NodeRunContext) => Promise<unknown>) => unknown;
  test.each<[string, Wrap]>([
    ["a task", (ctx, body) => ctx.task("outer", () => body(ctx))],
    [
      "a subgraph",
      (ctx, body) =>
        ctx.invoke(
          entrypoint("inner", (_: unknown, inner) => body(inner)),
          1,
        ),
    ],
    [
      "a task with a short timeout and retries",
      (ctx, body) => ctx.task({ name: "outer", timeout: 500, retryPolicy }, () => body(ctx)),
    ],
    ["a race against a sleep", (ctx, body) => Promise.race([body(ctx), ctx.sleep(2_000)])],
    [
      "a race against a plain timer",
      (ctx, body) =>
        Promise.race([
          body(ctx),
          new Promise((_, fail) => ctx.ports.timers.after(2_000, () => fail(new Error("slow")))),
        ]),
    ],
  ])("inside %s", async (_, wrap) => {
    const thread = new TestThread();
    const cleanup = () => void thread.effects.push("cleanup");
    const programWith =
      (name: string): Program =>
      (ctx) =>
        wrap(ctx, async (inner) => [await charge(thread, inner, name), inner.interrupt("Ship?")]);
    await thread.run(programWith("charge"), "start", { cleanup });
    await expect(thread.answer(programWith("bill"), true, { cleanup })).rejects.toEqual(halted);
    expect(thread.effects).toEqual(["charge"]);
  });

  test("after an earlier question", async () => {
    const thread = new TestThread();
    const programWith =
      (name: string): Program =>
      async (ctx) => [
        ctx.interrupt("Pay?"),
        await charge(thread, ctx, name),
        await ctx.task("ship", () => thread.actFlakily("ship")),
      ];
    await thread.run(programWith("charge"));
    await expect(thread.answer(programWith("charge"))).rejects.toThrow("outage");
    await expect(thread.run(programWith("bill"), null)).rejects.toEqual(halted);
  });
});

describe("a harmless change continues", () => {
  test.each([
    ["charge mail | ship", "track charge mail | ship", "charge mail track ship"],
    ["charge mail | ship", "charge track mail | ship", "charge mail track ship"],
    ["charge | ship", "charge track | ship", "charge track ship"],
    ["legacy charge | ship", "charge | ship", "legacy charge ship"],
    ["charge legacy | ship", "charge | survey ship", "charge legacy survey ship"],
    ["charge mail | ship", "mail charge | ship", "charge mail ship"],
  ])("from %s to %s", async (before, after, effects) => {
    const thread = new TestThread();
    await thread.run(sequence(thread, before));
    expect(await thread.answer(sequence(thread, after))).toBe("done");
    expect(thread.effects.join(" ")).toBe(effects);
  });

  test("addedTasks releases a task that comes with a removal", async () => {
    const thread = new TestThread();
    await thread.run(sequence(thread, "legacy charge | ship"));
    const after = sequence(thread, "track charge | ship");
    await expect(thread.answer(after)).rejects.toEqual(halted);
    expect(await thread.run(after, null, { addedTasks: ["track"] })).toBe("done");
    expect(thread.effects).toEqual(["legacy", "charge", "track", "ship"]);
  });

  test("a retry may give its calls the ids of its own attempt", async () => {
    const thread = new TestThread();
    const program: Program = async (ctx) => {
      await ctx.task({ name: "draft", id: String(ctx.retryAttempt) }, () => thread.act("draft"));
      if (ctx.retryAttempt === 1) throw new Error("rejected");
      return [ctx.interrupt("Send?"), await ctx.task("send", () => thread.act("send"))];
    };
    await thread.run(program, "start", { retryPolicy });
    expect(await thread.answer(program, true, { retryPolicy })).toEqual([true, "send"]);
    expect(thread.effects).toEqual(["draft", "draft", "send"]);
  });
});

test("a graph's node never runs on the stand-ins of a look-ahead", async () => {
  const thread = new TestThread();
  const rates: unknown[] = [];
  const graphWith = (hasRate: boolean) =>
    new StateGraph(Annotation.Root({ done: Annotation<boolean> }))
      .addNode("pay", async (_, ctx) => {
        if (hasRate) rates.push(await ctx.task("rate", () => 2));
        await ctx.task("charge", () => thread.act("charge"));
        return { done: ctx.interrupt<boolean>("Ship?") };
      })
      .addEdge(START, "pay")
      .addEdge("pay", END)
      .compile({ checkpointer: thread.saver, ports: thread.ports });
  await thread.ports.settle(graphWith(false).invoke({}, thread.config));
  await expect(
    thread.ports.settle(graphWith(true).invoke(new Command({ resume: true }), thread.config)),
  ).rejects.toEqual(halted);
  expect(rates).toEqual([]);
});

test("a loop over a changed list halts instead of skipping work", async () => {
  const thread = new TestThread();
  const programFor =
    (items: string[]): Program =>
    async (ctx) => {
      for (const item of items) await ctx.task("mail", (to: string) => thread.act(to), item);
      return ctx.interrupt("Done?");
    };
  await thread.run(programFor(["ada", "bob"]));
  await expect(thread.answer(programFor(["ada", "cy"]))).rejects.toEqual(
    refusedWith("replay-arguments-changed", "drop it"),
  );
  expect(await thread.run(programFor(["ada", "bob"]), null)).toBe(true);
});

import { describe, expect, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import { Agent, Annotation, entrypoint, type NodeRunContext, START, StateGraph, tool } from "../../../../src/mod.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { inBranches, runProgram, setups } from "./program.ts";

const retryPolicy = { initialInterval: 1, logWarning: false };

/** Returns a function that fails once, after Bo's branch has overtaken Ada's. */
function payAndFailOnce() {
  const overtaken = Promise.withResolvers<void>();
  let attempts = 0;
  return async (ctx: Pick<NodeRunContext, "task">) => {
    const receipts = await inBranches(async (name) => {
      await ctx.task("look up", () => (name === "Ada" ? overtaken.promise : undefined));
      return ctx.task("pay", () => {
        overtaken.resolve();
        return name;
      });
    });
    if (attempts++ === 0) throw new Error("Offline");
    return receipts;
  };
}

describe.each(setups)("$title without a checkpointer", (given) => {
  const setup = { ...given, isEphemeral: true, maxAttempts: 2 };

  it("gives each branch its own result in a retry", async () => {
    expect(await runProgram(payAndFailOnce(), setup)).toMatchObject({ output: ["Ada", "Bo"], warnings: [] });
  });

  it("does so in the retry of a task", async () => {
    const pay = payAndFailOnce();
    const report = await runProgram((ctx) => ctx.task({ name: "all", retryPolicy }, () => pay(ctx)), {
      ...given,
      isEphemeral: true,
    });
    expect(report.output).toEqual(["Ada", "Bo"]);
  });

  it.skipIf(given.isStrict)("tells tasks apart by their arguments after plain I/O", async () => {
    const report = await runProgram(async (ctx, { execution, lookUp }) => {
      const receipts = await inBranches((name, index) => lookUp(index).then(() => ctx.task("pay", String, name)));
      if (execution === 0) throw new Error("Offline");
      return receipts;
    }, setup);
    expect(report.output).toEqual(["Ada", "Bo"]);
  });

  it.each(["its caller", "itself", "a sibling"])(
    "keeps the keys of a subgraph that restarts because of %s",
    async (culprit) => {
      const keys: Record<string, Set<string>> = { Ada: new Set(), Bo: new Set() };
      const report = await runProgram(async (ctx, { execution, io, lookUp }) => {
        const failIn = (place: string) => execution === 0 && place === culprit && Promise.reject(new Error("Offline"));
        const pay = entrypoint("pay", (name: string, inner) => void keys[name]!.add(inner.idempotencyKey));
        const payAll = entrypoint("pay-all", async (_: unknown, inner) => {
          await inBranches((name, index) => inner.task("look up", lookUp, index).then(() => inner.invoke(pay, name)));
          await failIn("itself");
          await inner.task("report", io, 60_000);
        });
        await Promise.all([ctx.invoke(payAll, {}), ctx.task("check", () => io(100).then(() => failIn("a sibling")))]);
        await failIn("its caller");
        return execution;
      }, setup);
      expect([report.output, keys.Ada!.size, keys.Bo!.size]).toEqual([1, 1, 1]);
    },
  );
});

it("gives each branch its own result in the retry of a tool", async () => {
  const pay = payAndFailOnce();
  const receipts: string[] = [];
  const payAll = tool({
    name: "pay",
    description: "Pays",
    input: z.object({}),
    retryPolicy,
    execute: async (_input, context) => receipts.push(...(await pay(context))),
  });
  await Agent.builder("agent")
    .llm(scriptedModel([toolCall("pay", {}), "Done"]))
    .tools([payAll])
    .build()
    .invoke("Pay");
  expect(receipts).toEqual(["Ada", "Bo"]);
});

it.each(setups)("$title refuses swapped answers in a subgraph with checkpointer: false", async (setup) => {
  const report = await runProgram((ctx, { lookUp }) => {
    const ask = async (_: unknown, inner: NodeRunContext) => ({
      answers: await inBranches((name, index) =>
        inner.task("look up", lookUp, index).then(() => inner.interrupt(name)),
      ),
    });
    const builder = new StateGraph({ answers: Annotation<unknown> }).addNode("ask", ask).addEdge(START, "ask");
    return ctx.invoke(builder.compile({ checkpointer: false }), {});
  }, setup);
  expect(String(report.error)).toMatch(/replay/);
});

describe("before the replay layer has loaded", () => {
  async function importAfresh() {
    vi.resetModules();
    return (await import("../../../../src/sdk/functional/entrypoint.ts")).entrypoint;
  }

  it("each branch gets its own result", async () => {
    const pay = payAndFailOnce();
    const graph = (await importAfresh())({ name: "main", retryPolicy }, (_: unknown, ctx) => pay(ctx));
    expect(await graph.invoke({})).toEqual(["Ada", "Bo"]);
  });

  it("a task starts although nothing awaits it", async () => {
    const log = vi.fn();
    await (await importAfresh())({ name: "main", retryPolicy }, (_: unknown, ctx) => void ctx.task("log", log)).invoke(
      {},
    );
    expect(log).toHaveBeenCalledOnce();
  });

  it("a function without calls is retried under fake timers", async () => {
    const work = vi.fn().mockRejectedValueOnce(new Error("Offline")).mockResolvedValue("done");
    const graph = (await importAfresh())({ name: "main", retryPolicy }, work);
    vi.useFakeTimers();
    onTestFinished(() => void vi.useRealTimers());
    const result = graph.invoke({});
    await vi.advanceTimersByTimeAsync(5_000);
    expect(await result).toBe("done");
  });
});

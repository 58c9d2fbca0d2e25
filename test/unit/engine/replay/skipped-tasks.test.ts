import { describe, expect, it } from "vitest";
import type { NodeRunContext } from "../../../../src/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { type Program, runProgram, setups } from "./program.ts";

const refusal = errorWith("FailedPrecondition", { reason: "replay-task-skipped" });

const pauses: [string, (ctx: NodeRunContext) => unknown][] = [
  ["a question", (ctx) => ctx.interrupt("Pay Ada?")],
  ["a task's question", (ctx) => ctx.task("ask", () => ctx.interrupt("Pay Ada?"))],
  ["a sleep", (ctx) => ctx.sleep(10)],
];

function memoize(load: (item: string) => Promise<string>) {
  const cache: Record<string, string> = {};
  return async (item: string) => (cache[item] ??= await load(item));
}

describe.each(setups)("in $title", (setup) => {
  describe.each(pauses)("after %s", (_title, pause) => {
    it.each(["arguments", "closures"])("refuses a cache miss that would shift calls with %s", async (style) => {
      const program: Program = async (ctx, { effect }) => {
        const price = memoize((item) =>
          style === "arguments" ? ctx.task("price", effect, item) : ctx.task("price", () => effect(item)),
        );
        await ctx.task("quote", () => price("tea"));
        return [await price("tea"), await price("gold"), await pause(ctx)];
      };
      expect(await runProgram(program, setup)).toMatchObject({ error: refusal, effects: ["tea", "gold"] });
    });

    it("reports a cache miss that only repeats the task", async () => {
      const program: Program = async (ctx, { effect }) => {
        const price = memoize((item) => ctx.task("price", effect, item));
        await ctx.task("quote", () => price("tea"));
        return await ctx.task("order", async () => [await price("tea"), await pause(ctx)][0]);
      };
      expect(await runProgram(program, setup)).toMatchObject(
        setup.isStrict ? { error: refusal, effects: ["tea"] } : { output: "tea", warnings: ["replay-task-skipped"] },
      );
    });

    it("accepts equal calls inside and outside a task", async () => {
      const program: Program = async (ctx, { effect }) => {
        const price = () => ctx.task("price", effect, "tea");
        for (let round = 0; round < 2; round++) {
          await ctx.task("quote", price);
          await price();
          await pause(ctx);
          await price();
        }
      };
      expect(await runProgram(program, setup)).toMatchObject({
        effects: Array(6).fill("tea"),
        warnings: ["replay-task-repeated"],
      });
    });
  });

  it.each([{}, { id: "order" }])(
    "warns if a memoized task with options %o is first reused after a pause",
    async (options) => {
      const program: Program = async (ctx, { effect }) => {
        const order = memoize((item) => ctx.task({ name: "order", ...options }, effect, item));
        await ctx.task("quote", () => order("tea"));
        return ctx.interrupt("Pay Ada?") && (await order("tea"));
      };
      expect(await runProgram(program, setup)).toMatchObject({ warnings: ["replay-task-repeated"] });
    },
  );

  describe.each([[["tea"]], [["gold", "tea"]]])("with cached promises for %j", (cached) => {
    it.each(["arguments", "closures"])("never swaps calls with %s", async (style) => {
      const program: Program = async (ctx, { effect }) => {
        const cache: Record<string, Promise<string>> = {};
        const price = (item: string) =>
          (cache[item] ??=
            style === "arguments" ? ctx.task("price", effect, item) : ctx.task("price", () => effect(item)));
        await ctx.task("quote", () => Promise.all(cached.map(price)));
        return [await Promise.all(["tea", "gold"].map(price)), await ctx.sleep(10)][0];
      };
      const report = await runProgram(program, setup);
      expect(report).toMatchObject(style === "arguments" ? { output: ["tea", "gold"] } : { error: refusal });
      expect(report.effects).toHaveLength(2);
    });
  });

  it("accepts a replay that leaves out a sleep whose time has passed", async () => {
    const program: Program = async (ctx, { effect, execution }) => {
      await ctx.task("start", () => ctx.task("log", effect, "a"));
      await ctx.task("log", effect, "b");
      if (execution === 0) await ctx.sleep(10);
      return await ctx.task("log", effect, "c");
    };
    expect(await runProgram(program, setup)).toMatchObject({ output: "c", warnings: [] });
  });

  it("refuses a call that is shifted onto a caught failure", async () => {
    const program: Program = async (ctx, { effect }) => {
      const price = memoize((item) => ctx.task("price", () => effect(item)));
      await ctx.task("quote", () => price("tea"));
      const prices = [await price("tea"), await price("gold")];
      await ctx.task("notify", () => Promise.reject(new Error("Offline"))).catch(() => undefined);
      return [prices, ctx.interrupt("Pay Ada?")];
    };
    expect(await runProgram(program, setup)).toMatchObject({ error: refusal, effects: ["tea", "gold"] });
  });

  it("refuses a shifted call in a retry", async () => {
    const program: Program = async (ctx, { effect, execution }) => {
      const price = memoize((item) => ctx.task("price", effect, item));
      await ctx.task("quote", () => price("tea"));
      const prices = [await price("tea"), await price("gold")];
      if (execution === 0) throw new Error("Try again");
      return prices;
    };
    expect(await runProgram(program, { ...setup, maxAttempts: 2 })).toMatchObject({ error: refusal });
  });
});

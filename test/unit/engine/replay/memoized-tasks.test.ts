import { describe, expect, it } from "vitest";
import type { NodeRunContext } from "../../../../src/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { inBranches, type Program, runProgram, setups } from "./program.ts";

type Load = () => Promise<string>;

const refusal = errorWith("FailedPrecondition", { reason: "replay-memoized-task" });

function cacheValue(load: Load): Load {
  let value: string | undefined;
  return async () => (value ??= await load());
}

function cacheAsyncCall(load: Load): Load {
  let promise: Promise<string> | undefined;
  return () => (promise ??= (async () => await load())());
}

describe.each(setups)("in $title", (setup) => {
  describe.each([cacheValue, cacheAsyncCall])("a task that is memoized by %o", (memoize) => {
    it.each<[string, (ctx: NodeRunContext) => unknown]>([
      ["a question", (ctx) => ctx.interrupt("Pay Ada?")],
      ["a task's question", (ctx) => ctx.task("ask", () => ctx.interrupt("Pay Ada?"))],
      ["a sleep", (ctx) => ctx.sleep(10)],
    ])("runs once across %s", async (_title, pause) => {
      const program: Program = async (ctx, { effect }) => {
        const readToken = memoize(() => ctx.task("step", () => effect("token")));
        await ctx.task("first", readToken);
        return await ctx.task("second", async () => {
          const steps = [await readToken(), await ctx.task("step", () => effect("pay"))];
          await pause(ctx);
          await pause(ctx);
          return steps;
        });
      };
      const outcome = setup.isStrict ? { error: refusal } : { output: ["token", "pay"] };
      expect(await runProgram(program, setup)).toMatchObject({ ...outcome, effects: ["token", "pay"] });
    });

    it("is refused before anything repeats if only its arguments tell it from the next call", async () => {
      const program: Program = async (ctx, { effect }) => {
        const readToken = memoize(() => ctx.task("step", effect, "token"));
        await ctx.task("first", readToken);
        return [await readToken(), await ctx.task("step", effect, "pay"), ctx.interrupt("Done?")];
      };
      expect(await runProgram(program, setup)).toMatchObject({ error: refusal, effects: ["token", "pay"] });
    });
  });

  it("keeps equal nested tasks apart if a deploy changes their function", async () => {
    const program: Program = (ctx, { execution }) =>
      inBranches((name) => {
        const ask = execution === 0 ? () => ctx.interrupt(name) : () => String(ctx.interrupt(name));
        return ctx.task("review", () => ctx.task("ask", ask));
      });
    expect(await runProgram(program, setup)).toMatchObject({ output: ["yes", "no"], warnings: [] });
  });
});

it("refuses a task that leaves out its memoized call because another task has come first", async () => {
  const program: Program = (ctx, { effect }) => {
    const readToken = cacheAsyncCall(() => ctx.task("step", () => effect("token")));
    return Promise.all([
      ctx.task("late", () => ctx.interrupt("Pay Ada?") && readToken()),
      ctx.task("early", async () => [
        await readToken(),
        await ctx.task("step", () => effect("pay")),
        await ctx.sleep(10),
      ]),
    ]);
  };
  expect(await runProgram(program)).toMatchObject({ error: refusal });
});

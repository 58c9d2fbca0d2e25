/** A replay meets a task that has started, but has no result. */
import { expect, test } from "vitest";
import { entrypoint } from "../../../../src/mod.ts";
import { inBranches, runProgram } from "./program.ts";

test("an answered branch does not start with the key of another's unfinished closure", async () => {
  const report = await runProgram((ctx, { effect }) =>
    inBranches(async (name) => {
      if (name === "Ada") ctx.interrupt(name);
      return await ctx.task("pay", () => Promise.reject(new Error(effect(name))));
    }),
  );
  expect(report).toMatchObject({ error: { details: { reason: "replay-ambiguous-call" } }, effects: ["Bo"] });
});

test("a task with a new timestamp is not held back for an unfinished one", async () => {
  const lookUp = entrypoint("lookUp", (name: string) => name);
  const report = await runProgram(async (ctx, { execution }) => {
    const stamp = await ctx.task("stamp", String, execution);
    return stamp + (await ctx.task("ask", (name) => ctx.interrupt(name), await ctx.invoke(lookUp, "Ada")));
  });
  expect(report).toMatchObject({ output: "0yes", elapsedMs: 0 });
});

/** A node's retry, while a task of the failed attempt is still running. The retry starts within two seconds. */
import { describe, expect, it } from "vitest";
import { entrypoint, getConfig } from "../../../../src/mod.ts";
import { type Program, runProgram, type Setup, setups } from "./program.ts";

function besideFailure(sibling: Program, setup: Setup) {
  return runProgram(
    async (ctx, outside) => {
      const flaky = ctx.task("flaky", () => (outside.execution === 0 ? Promise.reject(new Error("Offline")) : "ok"));
      return (await Promise.all([flaky, sibling(ctx, outside)]))[1];
    },
    { ...setup, maxAttempts: 2 },
  );
}

describe.each(setups)("in $title", (setup) => {
  it("a task that catches the refusal of its call stores no result", async () => {
    const report = await besideFailure(
      (ctx, { io }) =>
        ctx.task("outer", async () => {
          await ctx.task("prepare", () => io(5_000));
          return await ctx.task("pay", () => "paid").catch(() => "declined");
        }),
      setup,
    );
    expect(report).toMatchObject({ output: "paid", warnings: [] });
  });

  it.each([false, true])("nor does one that catches its subgraph's cancellation (then sleeps: %s)", async (sleeps) => {
    const report = await besideFailure((ctx, { io }) => {
      const pay = entrypoint("pay", () => io(5_000).then(() => "paid"));
      return ctx.task("outer", async () => {
        const status = await ctx.invoke(pay, {}).catch(() => "declined");
        if (sleeps) await ctx.sleep(10);
        return status;
      });
    }, setup);
    expect(report.output).toBe("paid");
  });

  it("a sibling's failure that recurs leaves the later calls in place", async () => {
    const report = await besideFailure(async (ctx, { io }) => {
      const work = (name: string, ms: number) => ctx.task("work", () => io(ms).then(() => name));
      const fail = () => ctx.task("work", () => io(10).then(() => Promise.reject(new Error("Offline"))));
      const next = async (first: Promise<unknown>, name: string, ms: number) => {
        await first.catch(String);
        return await work(name, ms);
      };
      return await Promise.all([next(fail(), "a", 5_000), next(work("b", 20), "c", 10)]);
    }, setup);
    expect(report.output).toEqual(["a", "c"]);
  });
});

it("only the retry's attempt of a restarted task makes further calls", async () => {
  const report = await besideFailure(
    (ctx, { io, effect }) =>
      ctx.task("outer", async () => {
        await io(5_000);
        await getConfig().task("pay", () => Promise.all([effect("paid"), io(5_000)]));
      }),
    { isInstalledNode: true },
  );
  expect(report.effects).toEqual(["paid"]);
});

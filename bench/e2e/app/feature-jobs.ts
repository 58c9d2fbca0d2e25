/** One small workflow for each feature of jobs and bodies. Workers load this module. */
import { importBuilt } from "./built-package.ts";

const { workflow } = await importBuilt("");

export const progressReports = 20;
const signalsPerRound = 50;
const range = (length: number) => Array.from({ length }, (_, index) => index);

export const keyed = workflow({ name: "keyed", key: (key: string) => key }, (_: string, ctx) =>
  ctx.task("item", () => 1),
);

const concurrency = { name: "shared", limit: 2 };
export const sharedA = workflow({ name: "sharedA", concurrency }, (_: number, ctx) => ctx.task("item", () => 1));
export const sharedB = workflow({ name: "sharedB", concurrency }, (_: number, ctx) => ctx.task("item", () => 1));

/** The first run of a key blocks it. */
export const blocked = workflow({ name: "blocked", key: (key: string) => key }, (_: string, ctx) =>
  ctx.waitForSignal("go"),
);

export const bodyValues = workflow("bodyValues", async (tasks: number, ctx) => {
  for (const id of range(tasks))
    await ctx.task({ name: "item", id }, (values) => values.length, [Date.now(), Math.random(), crypto.randomUUID()]);
});

export const storeCalls = workflow("storeCalls", async (calls: number, ctx) => {
  for (const index of range(calls)) await ctx.store.put(["bench"], `${index}`, { index });
});

export const asyncMap = workflow("asyncMap", async (tasks: number, ctx) => {
  const branch = async (item: number) => {
    await ctx.task("first", () => item);
    await ctx.task("second", () => item);
  };
  await Promise.all(range(tasks / 2).map(branch));
});

export const singleAttempts = workflow("singleAttempts", async (tasks: number, ctx) => {
  for (const id of range(tasks)) await ctx.task({ name: "item", id, retryPolicy: { maxAttempts: 1 } }, () => 1);
});

export const progress = workflow("progress", async (kib: number, ctx) => {
  for (const id of range(progressReports)) {
    ctx.progress({ id, text: "x".repeat(kib * 1_024) });
    await ctx.task({ name: "item", id }, () => 1);
  }
});

/** Consumes its signals once it has got `go`. */
export const consumer = workflow(
  "consumer",
  async ({ left, waits }: { left: number; waits: boolean }, ctx): Promise<void> => {
    if (waits) await ctx.waitForSignal("go");
    for (const _ of range(Math.min(left, signalsPerRound))) await ctx.waitForSignal("item");
    if (left > signalsPerRound) return await ctx.continueAsNew({ left: left - signalsPerRound, waits: false });
  },
);

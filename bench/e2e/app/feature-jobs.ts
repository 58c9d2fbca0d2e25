/** One small workflow for each feature of jobs, bodies and agents. Workers load this module. */
import { z } from "zod";
import { importBuilt } from "./built-package.ts";

const { Agent, event, tool, workflow } = await importBuilt("");
const { scriptedModel, toolCall } = await importBuilt("/testing");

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

export const published = event("published", z.number());
export const listener = workflow({ name: "listener", on: published }, (_, ctx) => ctx.task("item", () => 1));

export const stopped = event("stopped", z.number());
export const stoppable = workflow({ name: "stoppable", cancelOn: [stopped] }, (_: number, ctx) =>
  ctx.waitForSignal("go"),
);

export const once = workflow({ name: "once", runId: (id: string) => id }, (_: string, ctx) =>
  ctx.task("item", () => 1),
);

export const throttled = workflow({ name: "throttled", throttle: { limit: 10, perMs: 100 } }, (_: number, ctx) =>
  ctx.task("item", () => 1),
);

export const questions = workflow("questions", async (count: number, ctx) => {
  for (const id of range(count)) await ctx.interrupt(id, { id });
});

/** Fails until the item with its input as the key exists. */
export const flaky = workflow("flaky", (key: string, ctx) =>
  ctx.task({ name: "item", retryPolicy: { maxAttempts: 1 } }, async () => {
    if (!(await ctx.store.get(["fixes"], key))) throw new Error("The service is down.");
  }),
);
export const fix = workflow("fix", (key: string, ctx) => ctx.store.put(["fixes"], key, {}));

export const usage = workflow("usage", async (calls: number, ctx) => {
  const price = { inputPerMillion: 2, outputPerMillion: 10 };
  for (const _ of range(calls))
    await ctx.recordUsage({ model: "small", usage: { inputTokens: 2_000, outputTokens: 100 }, price });
});

const note = tool({
  name: "note",
  description: "Stores a note",
  input: z.object({ id: z.number() }),
  execute: ({ id }, { state }) => state.set(`${id}`, "A short note"),
});
/** Makes as many parallel tool calls as its message says. */
const noteModel = scriptedModel(({ prompt, turn }) => {
  const count = Number(/"text":"(\d+)"/.exec(JSON.stringify(prompt[0]))?.[1]);
  return turn === 0 ? range(count).map((id) => toolCall("note", { id })) : "Done.";
});
export const noting = Agent.builder("noting").llm(noteModel).tools([note]).build();

export const steered = Agent.builder("steered")
  .llm(scriptedModel(() => "Noted.", { delayMs: 50 }))
  .build();

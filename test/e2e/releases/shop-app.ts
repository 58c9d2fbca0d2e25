/** An app with default settings, built with the package in CHECKOUT. Backends import it, and workers get it as `--graphs`. */
import { appendFileSync, existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { z } from "zod";
import type { PublicApi } from "../../integration/compatibility/checkout.ts";

/** A line of the file EFFECTS. */
export interface Effect {
  run: string;
  step: string;
  key: string;
  process: string;
  atMs: number;
}

const { CHECKOUT = "", EFFECTS = "", LABEL = "", TAKEOVER_MS } = process.env;
// A checkout lists its sources in deno.json, and a packed release has only the built files.
const manifest = existsSync(join(CHECKOUT, "deno.json")) ? "deno.json" : "package.json";
const { exports } = JSON.parse(readFileSync(join(CHECKOUT, manifest), "utf8"));
const load = (entry: string) => import(pathToFileURL(join(CHECKOUT, exports[entry].default ?? exports[entry])).href);
const api: PublicApi = { ...(await load(".")), ...(await load("./testing")) };
export const { bootApp, createApp }: typeof import("../../../adapters/app/mod.ts") = await load("./app");

async function perform(run: string, step: string, key: string): Promise<string> {
  const effect: Effect = { run, step, key, process: LABEL, atMs: Date.now() };
  appendFileSync(EFFECTS, `${JSON.stringify(effect)}\n`);
  await sleep(50);
  return step;
}

interface TaskContext {
  idempotencyKey: string;
  task(name: string, body: () => Promise<string>): Promise<string>;
}
const task = (ctx: TaskContext, run: string, step: string) =>
  ctx.task(step, () => perform(run, step, ctx.idempotencyKey));

const state = {
  run: api.Annotation<string>(),
  steps: api.Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }),
};
const parcel = new api.StateGraph(state)
  .addNode("pack", async ({ run }, ctx) => ({ steps: [await task(ctx, run, "pack")] }))
  .addEdge(api.START, "pack")
  .compile({ name: "parcel" });
const order = new api.StateGraph(state)
  .addNode("quote", async ({ run }, ctx) => ({
    steps: [await task(ctx, run, "price"), ctx.interrupt<string>("pay?"), await task(ctx, run, "charge")],
  }))
  .addNode("ship", async ({ run }, ctx) => ({ steps: (await ctx.runChild(parcel, { run })).steps }))
  .addNode("close", async ({ run }, ctx) => {
    await ctx.sleep(1_000);
    return { steps: [await task(ctx, run, "mail")] };
  })
  .addEdge(api.START, "quote")
  .addEdge("quote", "ship")
  .addEdge("ship", "close")
  .compile({ name: "order" });

const tools = ["look", "refund"].map((name) =>
  api.tool({
    name,
    description: name,
    input: z.object({ run: z.string() }),
    approval: name === "refund",
    execute: ({ run }, ctx) => perform(run, name, ctx.idempotencyKey),
  }),
);
const model = api.scriptedModel(({ prompt }) => {
  const run = /agent-\d+/.exec(JSON.stringify(prompt))![0];
  const step = prompt.filter(({ role }) => role === "tool").length;
  return [api.toolCall("look", { run }), api.toolCall("refund", { run }), "It is refunded."][step]!;
});
const agent = api.Agent.builder("agent").llm(model).tools(tools).build();

const job = api.workflow({ name: "job", concurrency: 2, residency: { regions: ["eu"] } }, async (run: string, ctx) => {
  ctx.log.info("Started");
  const loaded = await task(ctx, run, "load");
  await ctx.sleep(100);
  const checked = await task(ctx, run, "check");
  const answer = ctx.interrupt<string>("save?");
  await ctx.sleep(1_000);
  const signal = await ctx.waitForSignal<string>("go");
  ctx.log.info("Saving");
  return [loaded, checked, answer, signal, await task(ctx, run, "save")];
});

const sync = api.workflow({ name: "sync", concurrency: 1 }, async (run: string, ctx) => [
  await task(ctx, run, "read"),
  await task(ctx, run, "write"),
]);

const transfer = api.workflow(
  { name: "transfer", key: (run: string) => run[0]!, concurrency: 2 },
  async (run: string, ctx) => {
    await task(ctx, run, "debit");
    // Either release may fire the timer.
    if (run.endsWith("1") || run.endsWith("5")) await ctx.sleep(1_000);
    await task(ctx, run, "credit");
  },
);

const report = api.workflow({ name: "report", schedule: { cron: "*/2 * * * * *" } }, (_: object, ctx) =>
  task(ctx, ctx.runId, "report"),
);

export const app = createApp({
  graphs: { order, parcel, agent, job, sync, transfer, report },
  ...(TAKEOVER_MS && { takeoverMs: Number(TAKEOVER_MS) }),
});

/** What `onRunEnd` counts, and how much it reads for that. */

import { stepCountIs, ToolLoopAgent } from "ai";
import { expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import type { EndedRun } from "../../../../adapters/app/mod.ts";
import { TimelineRecorder } from "../../../../src/engine/journal/timeline-recorder.ts";
import { createReactAgent, MemorySaver, type NodeContext, tool, workflow } from "../../../../src/mod.ts";
import { durable } from "../../../../src/sdk/ai-sdk/mod.ts";
import { durableTurn, generateText } from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { RunExpiry } from "../../../../src/storage/savers.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { portsAt } from "../../../support/data-api.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";
import { createReplica } from "../../../support/replica.ts";
import { until } from "../../../support/wait.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("Run is waiting for a worker", "Run failed");

type Body = (ctx: NodeContext) => Promise<unknown>;

const usage = { inputTokens: 1_000, outputTokens: 10 };
const usageOf = (calls: number) => ({ calls, inputTokens: 1_000 * calls, outputTokens: 10 * calls, cost: 0 });
let appCount = 0;

async function startApp<Graphs extends object>(graphs: Graphs, store: MemorySaver, ended: EndedRun[]) {
  const onRunEnd = (run: EndedRun) => ended.push(run);
  const app = createReplica({ name: `usage-${appCount++}`, graphs: graphs as never, store, onRunEnd, takeoverMs: 300 });
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();
  return app;
}

/** A model that calls a tool twice and then answers. The second tool call hangs in its first execution. */
function createWork() {
  const counts = { paid: 0, hung: 0 };
  const script = [toolCall("work", { step: 1 }), toolCall("work", { step: 2 }), "Done."];
  const model = scriptedModel(script, { usage, onCall: () => void counts.paid++ });
  const inputSchema = z.object({ step: z.number() });
  const execute = async ({ step }: { step: number }) =>
    step === 2 && counts.hung++ === 0 ? await new Promise<never>(() => {}) : "ok";
  return { counts, model, tools: { work: { inputSchema, execute } } };
}

const messages = [{ role: "user", content: "Go." }] as const;
const bodies: Record<string, (work: ReturnType<typeof createWork>) => Body> = {
  "an agent": ({ model, tools: { work } }) => {
    const tools = [tool({ name: "work", description: "Works.", input: work.inputSchema, execute: work.execute })];
    const agent = createReactAgent({ name: "agent", llm: model, tools });
    return (ctx) => ctx.invoke(agent, { messages });
  },
  "a durable agent": ({ model, tools }) => {
    const agent = durable(new ToolLoopAgent({ model, tools }), { name: "agent" });
    return async () => (await agent.generate({ prompt: "Go." })).text;
  },
};

async function handOffMidway<Graphs extends object>(
  graphs: Graphs,
  { counts }: ReturnType<typeof createWork>,
  submit: (graphs: Graphs) => Promise<unknown>,
) {
  const [store, ended] = [new MemoryStore(), [] as EndedRun[]];
  const first = await startApp(graphs, new MemorySaver({ store }), ended);
  submit(first.graphs as Graphs).catch(() => undefined);
  await until(() => counts.hung > 0, { what: "the second tool call" });
  await first.close({ drainMs: 0 });
  await startApp(graphs, new MemorySaver({ store }), ended);
  await until(() => ended.length > 0, { what: "the report" });
  expect([counts.paid, ended]).toMatchObject([3, [{ status: "succeeded", usage: usageOf(3) }]]);
}

test.each(Object.keys(bodies))("counts each call of %s once after a hand-off", async (kind) => {
  const work = createWork();
  const body = bodies[kind]!(work);
  await handOffMidway({ job: workflow("job", (_: unknown, ctx) => body(ctx)) }, work, ({ job }) => job.submit({}));
});

test("counts each call of a turn once after a hand-off", async () => {
  const work = createWork();
  const { model, tools } = work;
  const turn = durableTurn({ name: "turn" }, async (prompt: string) => {
    const { text } = await generateText({ model, prompt, tools, stopWhen: stepCountIs(5) });
    return new Response(text);
  });
  await handOffMidway({ turn }, work, async ({ turn }) => (await turn("Go.", { user: "ann", threadId: "t" })).text());
});

test("counts more calls than a commit has spans for", async () => {
  const job = workflow("job", (_: unknown, ctx) => {
    for (let calls = 0; calls < 600; calls++) ctx.callSpan("model", {}).end();
  });
  const ended: EndedRun[] = [];
  await (await startApp({ job }, new MemorySaver(), ended)).runs.submit({ graph: "job", input: {} });
  await until(() => ended.length > 0, { what: "the report" });
  expect(ended[0]!.usage.calls).toBe(600);
});

test("counts the spans of runs that stored no totals, as before release 0.6", async () => {
  const { prototype } = TimelineRecorder;
  const { drain } = prototype;
  using _writes = vi.spyOn(prototype, "saveWithUsage").mockImplementation((writes, _run, save) => save(writes));
  using _commits = vi.spyOn(prototype, "drain").mockImplementation(function (this: TimelineRecorder, ...args) {
    return { spans: drain.apply(this, args)?.spans ?? [] };
  });
  const agent = createReactAgent({ name: "agent", llm: scriptedModel(() => "Hi", { usage }) });
  const job = workflow("job", async (_: unknown, ctx) => {
    await ctx.invoke(agent, { messages });
    await ctx.task("ask", () => ctx.callSpan("model", {}).end());
    await pauseBriefly(ctx);
  });
  const ended: EndedRun[] = [];
  await (await startApp({ job }, new MemorySaver(), ended)).runs.submit({ graph: "job", input: {} });
  await until(() => ended.length > 0, { what: "the report" });
  expect(ended[0]!.usage).toEqual({ ...usageOf(1), calls: 2 });
});

test("counts the calls between all waits, and reads each pending write once", async () => {
  const rounds = 30;
  const saver = new MemorySaver();
  let writesRead = 0;
  const [get, commits] = [saver.get.bind(saver), saver.commits.bind(saver)];
  saver.get = (...args) => get(...args).then((stored) => count(stored, stored?.writes ?? []));
  saver.commits = (query) =>
    commits(query).then((page) =>
      count(
        page,
        page.flatMap(({ writes }) => writes),
      ),
    );
  const count = <Result>(result: Result, writes: readonly unknown[]) => {
    writesRead += writes.length;
    return result;
  };
  const job = workflow("job", async (_: unknown, ctx) => {
    for (let round = 0; round < rounds; round++) {
      await ctx.task("ask", () => ctx.callSpan("model", {}).end());
      await pauseBriefly(ctx);
    }
    writesRead = 0;
  });
  const ended: EndedRun[] = [];
  await (await startApp({ job }, saver, ended)).runs.submit({ graph: "job", input: {} });
  await until(() => ended.length > 0, { what: "the report" });

  expect(ended[0]!.usage.calls).toBe(rounds);
  expect(writesRead).toBeLessThan(10 * rounds);
});

test.each(["in rounds", "in one round"])(
  "counts each call of a long run once although runs expire, %s",
  async (shape) => {
    const [saver, ended] = [new MemorySaver(), [] as EndedRun[]];
    const agent = createReactAgent({ name: "agent", llm: scriptedModel(() => "Hi", { usage }) });
    let isDown = true;
    const job = workflow("job", async (from: number, ctx) => {
      for (let pass = from; pass < 15; pass++) {
        await ctx.invoke(agent, { messages });
        await pauseBriefly(ctx);
        await ctx.invoke(agent, { messages });
        await (pass % 5 === 4 ? ctx.waitForSignal(`after ${pass}`) : pauseBriefly(ctx));
        await ctx.task("save", () => (pass === 9 && isDown ? Promise.reject(new Error("down")) : undefined));
        if (shape === "in rounds") return ctx.continueAsNew(pass + 1);
      }
    });
    const run = await ((await startApp({ job }, saver, ended)).graphs as { job: typeof job }).job.submit(0);
    const expiry = new RunExpiry(saver, { ttlMs: 1_000, ports: portsAt(() => Date.now() + 60_000) });
    const expireAndSignal = async (name: string) => {
      await until(async () => (await run.get()).interrupts.some(({ wait }) => wait?.signal === name), { what: name });
      await expiry.sweep();
      await run.signal(name);
    };

    await expireAndSignal("after 4");
    await expireAndSignal("after 9");
    await until(() => ended.length === 1, { what: "the failure's report" });
    isDown = false;
    await run.retry();
    await expireAndSignal("after 14");
    await until(() => ended.length === 2, { what: "the retry's report" });

    expect(ended.map((report) => report.usage)).toEqual([usageOf(20), usageOf(10)]);
  },
);

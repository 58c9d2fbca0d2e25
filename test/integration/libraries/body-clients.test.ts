/** Real clients halt the run of a body that awaits them, and the engine's own use of a real store does not. */
import { setTimeout as delay } from "node:timers/promises";
import { ToolLoopAgent } from "ai";
import { afterAll, beforeAll, expect, test } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { createReactAgent, type WorkflowContext, workflow } from "../../../src/mod.ts";
import { durable } from "../../../src/sdk/ai-sdk/mod.ts";
import { scriptedModel } from "../../../src/testing/mod.ts";
import { inApp } from "../../support/in-app.ts";
import { pauseBriefly } from "../../support/pause-briefly.ts";
import { createDatabase } from "../../support/postgres.ts";
import { type Clients, openClients } from "./real-clients.ts";

let clients: Clients;
beforeAll(async () => {
  clients = await openClients();
}, 300_000);
afterAll(() => clients.close());

const overHttp = (name: Parameters<Clients["request"]>[0]) => () => clients.request(name, { body: {} }).catch(() => {});
const requests: Record<string, () => PromiseLike<unknown>> = {
  pg: () => clients.pool.query("select 1"),
  "postgres.js": () => clients.sql`select 1`,
  ...Object.fromEntries(
    (["generateText", "openai", "stripe", "putObject", "slack", "axios"] as const).map((name) => [
      name,
      overHttp(name),
    ]),
  ),
};

test.each(Object.entries(requests))("%s halts a body, on a new and on an open connection", async (_name, send) => {
  const flow = workflow("flow", async (_: unknown, ctx) => {
    await send();
    await ctx.task("ship", () => 1);
  });
  const app = await inApp({ flow });
  for (const threadId of ["new", "open"])
    await expect(app.graphs.flow.invoke({}, { threadId })).rejects.toMatchObject({
      details: { reason: "replay-effect-outside-task" },
    });
});

async function runOnPostgres(body: (ctx: WorkflowContext) => Promise<unknown>): Promise<unknown> {
  const flow = workflow({ name: "flow", patches: ["new"] }, (_: unknown, ctx) => body(ctx));
  await using app = createApp({ graphs: { flow }, store: await createDatabase(), logger: { log() {} } });
  await app.start();
  return await (await app.graphs.flow.submit({})).result();
}

test("what ctx sends to Postgres does not count as the body's request", async () => {
  const output = await runOnPostgres(async (ctx) => {
    ctx.log.info("starting");
    ctx.progress(1);
    ctx.stream("event");
    ctx.heartbeat();
    ctx.patched("new");
    await ctx.limit({ name: "api", requests: { perMinute: 600 } });
    await ctx.store.put(["visits"], "last", { count: 1 });
    await delay(200);
    await pauseBriefly(ctx);
    return (await ctx.store.get(["visits"], "last"))?.value;
  });
  expect(output).toEqual({ count: 1 });
});

test("a body that logs over the network may call agents", async () => {
  const model = scriptedModel(() => "Hello");
  const agent = createReactAgent({ name: "greeter", llm: model, tools: [] });
  const sdkAgent = durable(new ToolLoopAgent({ model }), { name: "helper" });
  const output = await runOnPostgres(async (ctx) => {
    void overHttp("fetch")();
    const { messages } = await agent.invoke({ messages: [{ role: "user", content: "Hi" }] });
    const generated = await sdkAgent.generate({ prompt: "Hi" });
    const streamed = await (await sdkAgent.stream({ prompt: "Hi" })).text;
    await pauseBriefly(ctx);
    return [messages.length, generated.text, streamed];
  });
  expect(output).toEqual([2, "Hello", "Hello"]);
});

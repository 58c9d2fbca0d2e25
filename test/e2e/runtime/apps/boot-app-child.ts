/** A shop for boot-app.test.ts. HOST chooses who stops its server. Each wait ends when the test creates a file of that name. */
import { existsSync } from "node:fs";
import type { AddressInfo } from "node:net";
import process, { env } from "node:process";
import { setTimeout } from "node:timers/promises";
import { serve } from "@hono/node-server";
import { Hono } from "hono";
import { bootApp, createApp } from "../../../../adapters/app/mod.ts";
import { AgentmaticError, workflow } from "../../../../src/mod.ts";

async function waitFor(file: string): Promise<void> {
  console.log(`waiting for ${file}`);
  while (!existsSync(file)) await setTimeout(20);
}

const ship = workflow("ship", async (order: string, ctx) => {
  if (order === "slow") await ctx.task("pack", () => waitFor("packed"));
  await ctx.task("send", () => console.log(`shipped ${order}`));
  return "shipped";
});
const bundle = workflow("bundle", async (order: string, ctx) => {
  await ctx.task("pay", () => waitFor("paid"));
  return await ctx.runChild(ship, order, { id: "ship" });
});
const define = () => createApp({ graphs: { ship, bundle } });
const app = define();
const handler = app.handler({ access: "open", basePath: "/agents" });

const routes = new Hono()
  .get("/", (c) => c.text("home"))
  .all("/agents/*", (c) => handler(c.req.raw))
  .post("/orders/:id", async (c) => c.text((await app.graphs.ship.submit(c.req.param("id"))).id))
  .post("/checkout", async (c) => {
    await waitFor("paid");
    // A framework may evaluate the app's module once more for a route that has not been used yet.
    const run = await define().graphs.ship.submit("late", { runId: "late" });
    return c.text(`paid ${(await app.runs.get(run.id)).runId}`);
  })
  .post("/express", async (c) => {
    await waitFor("paid");
    return c.text(await app.graphs.ship.invoke("express", { threadId: "express" }));
  })
  .post("/by-handle", async (c) => {
    await waitFor("paid");
    return c.text(await (await app.graphs.ship.submit("by handle")).result());
  })
  .post("/by-api", async (c) => {
    await waitFor("paid");
    const { runId } = await app.runs.submit({ graph: "ship", input: "by API" });
    return c.text(String((await app.runs.wait(runId)).output));
  })
  .post("/with-child", async (c) => c.text(await app.graphs.bundle.invoke("bundle", { threadId: "bundle" })))
  .onError((error, c) => c.text(AgentmaticError.from(error).code, 500));

const server = serve({ fetch: routes.fetch, hostname: "127.0.0.1", port: 0 });
await new Promise((resolve) => server.once("listening", resolve));
const drainMs = Number(env.DRAIN_MS ?? 60_000);
await bootApp(app, { drainMs, closeServer: env.HOST === "closeServer" ? () => server.close() : undefined });
if (env.HOST === "exits") process.once("SIGTERM", () => server.close(() => process.exit(143)));
if (env.HOST === "resends") process.once("SIGTERM", () => process.kill(process.pid, "SIGTERM"));
if (env.HOST === "fails") process.once("SIGTERM", () => process.exit(7));
if (env.HOST === "sets a code and exits")
  process.once("SIGTERM", () => {
    process.exitCode = 7;
    process.exit();
  });
if (env.HOST === "sets a code") process.once("SIGTERM", () => Object.assign(process, { exitCode: 7 }));
if (env.HOST?.startsWith("works after its requests"))
  process.once("SIGTERM", async () => {
    await new Promise((resolve) => server.close(resolve));
    await waitFor("flushed");
    await app.graphs.ship.submit("afterwards");
    if (env.HOST!.endsWith("exits")) process.exit(0);
  });
console.log(`listening on ${(server.address() as AddressInfo).port}`);

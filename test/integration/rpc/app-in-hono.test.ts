/** Applications bring their own copy of Hono, which may be of another major version than ours. */
import { Hono } from "hono";
import { Hono as Hono4 } from "hono-4";
import { describe, expect, onTestFinished, test } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { connectRuns } from "../../../adapters/edge/mod.ts";
import { MemorySaver, workflow } from "../../../src/mod.ts";
import type { ApiEnv } from "../../../src/server/langgraph-api/request/api-call-context.ts";
import { addCustomRoutes } from "../../../src/server/langgraph-api/routes/custom-routes.ts";

const post = (body: unknown) => ({
  method: "POST",
  headers: { "content-type": "application/json" },
  body: JSON.stringify(body),
});

describe.each([
  { version: 4, createHost: () => new Hono4() as unknown as Hono },
  { version: 5, createHost: () => new Hono() },
])("Hono $version", ({ createHost }) => {
  test("serves app.handler() as JSON, events and Connect, beside its own routes", async () => {
    const graphs = { double: workflow("double", async (value: number) => value * 2) };
    const app = createApp({ name: crypto.randomUUID(), store: new MemorySaver(), graphs });
    onTestFinished(() => app.close({ drainMs: 0 }));
    await app.start();
    const handler = app.handler({ access: "open", basePath: "/agents" });
    const host = createHost()
      .get("/", (c) => c.text("home"))
      .all("/agents/*", (c) => handler(c.req.raw));

    const submitted = await host.request("/agents/runs", post({ graph: "double", input: 21, runId: "r1" }));
    expect(submitted.status).toBe(201);
    expect(await (await host.request("/agents/runs/r1/events")).text()).toContain('"output":42');
    const runs = connectRuns("http://localhost/agents", { fetch: async (request) => host.fetch(request) });
    expect(await runs.wait("r1")).toMatchObject({ output: 42 });
    expect((await host.request("/agents/readyz", { method: "HEAD" })).status).toBe(200);
    expect(await (await host.request("/")).text()).toBe("home");
  });

  test("edits the body of a built-in LangGraph route from a custom app", async () => {
    const custom = createHost().use(async (c, next) => {
      (await c.req.json<{ edited: boolean }>()).edited = true;
      await next();
    });
    const api = new Hono<ApiEnv>().use((c, next) => {
      c.set("call", { auth: {} } as ApiEnv["Variables"]["call"]);
      return next();
    });
    addCustomRoutes(api, custom);
    api.post("/threads", (c) => new Response(c.req.raw.body));
    expect(await (await api.request("/threads", post({ kept: 1 }))).json()).toEqual({ kept: 1, edited: true });
  });
});

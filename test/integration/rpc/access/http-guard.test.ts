/** Every HTTP entry point applies the same Host, CORS and CSRF checks, and none is open by default. */
import { get } from "node:http";
import { expect, test } from "vitest";
import { runsFetch, serveRuns } from "../../../../adapters/cluster/mod.ts";
import { langGraphFetch } from "../../../../adapters/cluster/server/langgraph-fetch-handler.ts";
import { edgeWorker } from "../../../../adapters/edge/mod.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { Agent, MemorySaver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import type { HttpGuardOptions } from "../../../../src/server/http/http-guard.ts";
import { scriptedModel } from "../../../../src/testing/mod.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { startCluster } from "../../../unit/server/runs-service/eu-cluster.ts";

const origin = "https://app.example";

test.each(["port", "runs", "langgraph", "chat"] as const)("guards the %s handler", async (kind) => {
  await using stack = new AsyncDisposableStack();
  const coordinator = { ...(await startCluster(stack)), ports: systemPorts };
  const agent = Agent.builder("a").llm(scriptedModel([])).checkpoint(new MemorySaver()).build();
  async function send(guard: HttpGuardOptions, init: RequestInit = {}): Promise<Response> {
    const request = (path: string) => new Request(`http://127.0.0.1${path}`, init);
    if (kind === "runs") return await runsFetch(coordinator, { ...guard, access: "open" })(request("/runs"));
    if (kind === "langgraph")
      return await langGraphFetch(coordinator, { access: "open", ...guard, graphs: [agent.graph] })(request("/ok"));
    if (kind === "chat") return await chatHandler(agent, { ...guard, authorize: () => true })(request("/c/messages"));
    const server = await serveRuns({ ...guard, coordinator, listen: "127.0.0.1:0" });
    stack.defer(() => server.close());
    return await fetch(request(`:${server.address.port}/runs`));
  }
  expect((await send({ hosts: ["127.0.0.1"] })).status).toBe(200);
  expect((await send({ hosts: ["agents.example"] })).status).toBe(403);
  await expect(send({ hosts: [origin] })).rejects.toMatchObject({ details: { field: "hosts" } });
  expect((await send({}, { method: "POST", headers: { origin }, body: "{}" })).status).toBe(403);
  const headers = { origin, "access-control-request-method": "POST" };
  const preflight = await send({ origins: [origin] }, { method: "OPTIONS", headers });
  expect([preflight.status, preflight.headers.get("access-control-allow-origin")]).toEqual([204, origin]);
});

test.each([undefined, null, true, "Open"])("no handler serves runs with the access %j", async (given) => {
  await using stack = new AsyncDisposableStack();
  const coordinator = { ...(await startCluster(stack)), ports: systemPorts };
  const access = given as never;
  expect(() => runsFetch(coordinator, { access })).toThrow(invalidField("access"));
  expect(() => langGraphFetch(coordinator, { graphs: [], access })).toThrow(invalidField("access"));
  await expect(serveRuns({ coordinator, access, listen: "0.0.0.0:0" })).rejects.toThrow(invalidField("access"));
  const { saver: store } = coordinator;
  const { graph } = Agent.builder("a").llm(scriptedModel([])).build();
  const edge = edgeWorker(() => ({ graphs: [graph], store, access })).fetch(new Request("https://edge.test/runs"));
  if (given) await expect(edge).rejects.toThrow(invalidField("access"));
  else expect(await (await edge).json()).toMatchObject({ error: { message: expect.stringContaining("`access`") } });
});

test.each([
  ["runs", undefined, 403],
  ["runs", "open", 200],
  ["worker", undefined, 403],
] as const)(
  "a loopback port for %s with the access %s answers a foreign Host with %i",
  async (kind, access, status) => {
    await using stack = new AsyncDisposableStack();
    const coordinator = { ...(await startCluster(stack)), ports: systemPorts };
    const { graph } = Agent.builder("a").llm(scriptedModel([])).build();
    const options = { listen: "127.0.0.1:0", ...(access && { access }) };
    const server = await (kind === "runs"
      ? serveRuns({ ...options, coordinator })
      : serveWorker({ ...(options as { listen: string }), graphs: [graph], store: new MemorySaver() }));
    stack.defer(() => server.close());
    const statusFor = (host: string) =>
      new Promise((resolve, reject) => {
        const target = { host: "127.0.0.1", port: server.address.port, path: "/runs", headers: { host }, agent: false };
        get(target, (response) => resolve(response.resume().statusCode)).on("error", reject);
      });
    expect(await statusFor("shop.example")).toBe(status);
    expect(await statusFor("localhost:9090")).not.toBe(403);
  },
);

/** Every HTTP entry point applies the same Host, CORS and CSRF checks. */
import { expect, test } from "vitest";
import { runsFetch, serveRuns } from "../../../adapters/cluster/mod.ts";
import { langGraphFetch } from "../../../adapters/cluster/server/langgraph-fetch-handler.ts";
import { Agent, MemorySaver } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { chatHandler } from "../../../src/sdk/ai-sdk/mod.ts";
import type { HttpGuardOptions } from "../../../src/server/http/http-guard.ts";
import { scriptedModel } from "../../../src/testing/mod.ts";
import { startCluster } from "../../unit/server/runs-service/eu-cluster.ts";

const origin = "https://app.example";

test.each(["port", "runs", "langgraph", "chat"] as const)("guards the %s handler", async (kind) => {
  await using stack = new AsyncDisposableStack();
  const coordinator = { ...(await startCluster(stack)), ports: systemPorts };
  const agent = Agent.builder("a").llm(scriptedModel([])).checkpoint(new MemorySaver()).build();
  async function send(guard: HttpGuardOptions, init: RequestInit = {}): Promise<Response> {
    const request = (path: string) => new Request(`http://127.0.0.1${path}`, init);
    if (kind === "runs") return await runsFetch(coordinator, guard)(request("/runs"));
    if (kind === "langgraph")
      return await langGraphFetch(coordinator, { ...guard, graphs: [agent.graph] })(request("/ok"));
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

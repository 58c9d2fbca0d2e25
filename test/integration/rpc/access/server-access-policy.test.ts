/** The access policy of `agentmatic serve`, applied to a real port. */
import { get } from "node:http";
import { expect, it, onTestFinished } from "vitest";
import { ClusterConfig, serveRuns } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { type AccessSettings, accessPolicy } from "../../../../bin/server/access-policy.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";

const listen = "127.0.0.1:0";
const graph = new StateGraph({ n: Annotation<number>() })
  .addNode("a", () => ({}))
  .addEdge(START, "a")
  .compile({ name: "agent" });

async function serve(hasConsole: boolean, config?: AccessSettings["config"]): Promise<string> {
  const store = new MemoryStore();
  const worker = await serveWorker({ listen, graphs: [graph], store: new MemorySaver({ store }) });
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)] });
  const coordinator = cluster.coordinator(new MemorySaver({ store }));
  const { runsApi } = accessPolicy({ listen, config });
  const server = await serveRuns({ ...runsApi, listen, coordinator, console: hasConsole });
  onTestFinished(async () => {
    await server.close();
    await cluster.close();
    await worker.close({ drainMs: 0 });
  });
  return `http://${formatAddress(server.address)}`;
}

it.each([true, false])("rejects reads under another host name (console: %s)", async (hasConsole) => {
  const url = await serve(hasConsole);
  const statusFor = (host: string) =>
    new Promise((resolve, reject) => {
      get(`${url}/runs`, { headers: { host }, agent: false }, (response) => resolve(response.resume().statusCode)).on(
        "error",
        reject,
      );
    });
  expect([await statusFor("localhost"), await statusFor("app.example")]).toEqual([200, 403]);
});

it("closes the native routes and the console's RPCs to a LangGraph project's users", async () => {
  const url = await serve(true, { auth: {}, disabledRoutes: [] } as never);
  const headers = { authorization: "Bearer key-of-bob", "x-api-key": "key-of-bob", "content-type": "application/json" };
  const rpcs = ["SearchRuns", "SearchThreads", "SearchItems", "GetState", "GetTimeline", "ListSchedules", "Workers"];
  const paths = [
    "/runs",
    "/threads/search",
    "/store/items/search",
    ...rpcs.map((name) => `/agentmatic.v1.RunService/${name}`),
  ];
  for (const path of paths)
    expect((await fetch(url + path, { method: "POST", headers, body: "{}" })).status, path).toBe(401);
});

/** A tenant is the same one whether a token, `tenant`, `context.tenant` or `contextOf` names it, at every entrance. */
import { createConnectTransport } from "@connectrpc/connect-web";
import { describe, expect, onTestFinished, test } from "vitest";
import { ClusterConfig, runsFetch } from "../../../../adapters/cluster/mod.ts";
import { langGraphFetch } from "../../../../adapters/cluster/server/langgraph-fetch-handler.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { connectGraph } from "../../../../src/sdk/agent/remote/mod.ts";
import { runClient } from "../../../../src/server/rpc/runs/client.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { baseUrl, connectAs, tenantServerOptions } from "../../../support/runs/tenant-clients.ts";

const address = { namespace: ["notes"], key: "plan" };
const item = { ...address, value: { text: "Acme's plan" } };
const itemPath = "/store/items?namespace=notes&key=plan";
const [first, second] = ["0b0e7c3e-3c1a-4d2b-9a55-6f1f4b8f2a10", "1b0e7c3e-3c1a-4d2b-9a55-6f1f4b8f2a10"] as const;

const recall = new StateGraph({ text: Annotation<string>() })
  .addNode("read", async (_state, ctx) => ({ text: String((await ctx.store.get(["notes"], "plan"))?.value.text) }))
  .addEdge(START, "read")
  .compile({ name: "recall" });

async function serve() {
  const saver = Object.assign(new MemorySaver(), { shared: true });
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [recall], store: saver });
  onTestFinished(() => worker.close({ drainMs: 0 }));
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [`127.0.0.1:${worker.address.port}`] });
  onTestFinished(() => cluster.close());
  const coordinator = cluster.coordinator(saver);
  const runs = coordinator.runs as Required<typeof coordinator.runs>;
  return {
    runs,
    ports: coordinator.ports,
    api: runsFetch(coordinator, tenantServerOptions),
    langgraph: langGraphFetch(coordinator, { graphs: [recall], ...tenantServerOptions }),
    async submit(tenant: string, threadId: string) {
      const { runId } = await runs.submit({ graph: "recall", threadId, runId: threadId, context: { tenant } });
      return (await runs.wait(runId)).output;
    },
  };
}

type Site = Awaited<ReturnType<typeof serve>>;

interface Entrance {
  put(site: Site, tenant: string): Promise<unknown>;
  has(site: Site, tenant: string): Promise<boolean>;
}

const sources = ["token", "contextOf"] as const;
const entrances: Record<string, Entrance> = {
  tenant: {
    put: ({ runs }, tenant) => runs.putItem({ ...item, tenant }),
    has: async ({ runs }, tenant) => (await runs.searchItems({ tenant })).length > 0,
  },
  "context.tenant": {
    put: ({ runs }, tenant) => runs.putItem({ ...item, context: { tenant } }),
    has: async ({ runs }, tenant) => (await runs.getItem({ ...address, context: { tenant } })) !== null,
  },
};
for (const source of sources) {
  entrances[`${source} over RPC`] = {
    put: ({ api }, tenant) => connectAs(api, source, tenant).runs.putItem({ ...item, tenant: "initech" }),
    has: async ({ api }, tenant) =>
      (await connectAs(api, source, tenant).runs.listNamespaces({ tenant: "acme" })).length > 0,
  };
  for (const server of ["api", "langgraph"] as const)
    entrances[`${source} over HTTP to ${server}`] = {
      put: (site, tenant) => connectAs(site[server], source, tenant).send("PUT /store/items", item),
      has: async (site, tenant) =>
        (await connectAs(site[server], source, tenant).send(`GET ${itemPath}`)).body?.value !== undefined,
    };
}

test.each(Object.entries(entrances))(
  "an item written by %s is its tenant's at every entrance",
  async (_name, writer) => {
    const site = await serve();
    await writer.put(site, "acme");
    for (const [name, { has }] of Object.entries(entrances))
      expect([await has(site, "acme"), await has(site, "globex")], name).toEqual([true, false]);
    expect(await site.runs.getItem(address)).toBeNull();
    expect(await site.submit("acme", "a")).toEqual(item.value);
    expect(await site.submit("globex", "b")).toEqual({ text: "undefined" });
  },
);

test("the operator lists one tenant's runs and threads over RPC and HTTP", async () => {
  const { api, submit } = await serve();
  await Promise.all([submit("acme", "a"), submit("globex", "b")]);
  const { runs, send } = connectAs(api, "contextOf", "");
  expect(await runs.list({ tenant: "globex" })).toMatchObject({ runs: [{ runId: "b" }] });
  expect(await runs.threads({ tenant: "globex" })).toEqual(["b"]);
  expect((await send("GET /runs?tenant=globex")).body).toMatchObject({ runs: [{ runId: "b" }] });
  expect((await send("GET /threads?tenant=globex")).body).toEqual({ threads: ["b"] });
});

test("a request that names two tenants is refused", async () => {
  const { runs } = await serve();
  await expect(runs.putItem({ ...item, tenant: "acme", context: { tenant: "globex" } })).rejects.toThrow(
    invalidField("context.tenant"),
  );
});

describe.each(sources)("a tenant that its %s names", (source) => {
  test("lists and reaches only its own runs, threads and schedules", async () => {
    const { api, submit } = await serve();
    await Promise.all([submit("acme", "a"), submit("globex", "b")]);
    const schedule = { scheduleId: "s", cron: "0 0 1 1 *", run: { graph: "recall" } };
    await connectAs(api, source, "globex").runs.putSchedule(schedule);
    const { runs, send } = connectAs(api, source, "acme");
    const own = [{ threadId: "a" }];
    expect(await runs.list({ tenant: "globex" })).toMatchObject({ runs: own });
    expect(await runs.searchRuns({ tenant: "globex" })).toMatchObject({ runs: own });
    expect(await runs.searchThreads({})).toMatchObject({ threads: own });
    expect(await runs.threads()).toEqual(["a"]);
    expect(await runs.getStats({})).toMatchObject({ workflows: [{ counts: { succeeded: 1 } }] });
    expect(await runs.schedules()).toEqual([]);
    expect((await send("GET /runs")).body).toMatchObject({ runs: own });
    expect((await send("GET /runs/a/result")).status).toBe(200);
    for (const route of [
      "GET /runs/b",
      "GET /runs/b/events",
      "DELETE /runs/b",
      "GET /threads/b/state",
      "POST /schedules/s/pause",
      "POST /schedules/s/run",
      "DELETE /schedules/s",
    ])
      expect((await send(route)).status, route).toBe(404);
    await expect(runs.getLog({ runId: "b" })).rejects.toThrow(errorWith("NotFound"));
    expect(await connectAs(api, source, "globex").runs.schedules()).toMatchObject([{ scheduleId: "s" }]);
  });

  test("has its own threads and assistants in the LangGraph API", async () => {
    const { langgraph, submit } = await serve();
    await submit("acme", first);
    const [acme, globex] = [connectAs(langgraph, source, "acme"), connectAs(langgraph, source, "globex")];
    await acme.send("POST /threads", { thread_id: second });
    const { body: assistant } = await acme.send("POST /assistants", { graph_id: "recall" });
    const { body: found } = await acme.send("POST /threads/search", { sort_by: "thread_id", sort_order: "asc" });
    expect(found).toMatchObject([{ thread_id: first }, { thread_id: second }]);
    expect((await globex.send("POST /threads/search", {})).body).toEqual([]);
    for (const path of [
      `/threads/${first}/state`,
      `/threads/${first}/runs/${first}`,
      `/assistants/${assistant.assistant_id}`,
    ])
      expect([(await acme.send(`GET ${path}`)).status, (await globex.send(`GET ${path}`)).status], path).toEqual([
        200, 404,
      ]);
  });

  test("reaches a backend's run through the URL client", async () => {
    const { api, submit } = await serve();
    await Promise.all([submit("acme", "a"), submit("globex", "b")]);
    const graph = await connectGraph("recall", { url: baseUrl, fetch: connectAs(api, source, "acme").fetch });
    expect(await graph.run("a").get()).toMatchObject({ status: "succeeded" });
    expect(await graph.getState({ threadId: "a" })).toMatchObject({ values: { text: "undefined" } });
    await expect(graph.run("b").get()).rejects.toThrow(errorWith("NotFound"));
  });
});

test.each(["a coordinator", "a remote client"])("contextOf confines a tenant on a server with %s", async (kind) => {
  const { api, submit, runs: operator, ports } = await serve();
  await Promise.all([submit("acme", "a"), submit("globex", "b"), submit("", "none")]);
  const run = { graph: "recall" };
  for (const scheduleId of ["b", "none"])
    await operator.putSchedule({
      scheduleId,
      cron: "0 0 1 1 *",
      run: { ...run, context: { tenant: scheduleId === "b" ? "globex" : "" } },
    });
  const fetch = (url: string | URL | Request, init?: RequestInit) => api(new Request(url, init));
  const remote = { runs: runClient(createConnectTransport({ baseUrl, fetch })), ports };
  const server = kind === "a coordinator" ? api : runsFetch(remote, tenantServerOptions);
  const { runs, send } = connectAs(server, "contextOf", "acme");
  for (const id of ["b", "none"]) {
    for (const route of ["GET /runs/*", "GET /runs/*/events", "GET /threads/*/state", "DELETE /schedules/*"])
      expect((await send(route.replace("*", id))).status, `${route} ${id}`).toBe(404);
    await expect(runs.signal({ threadId: id, name: "go" })).rejects.toThrow(errorWith("NotFound"));
    for (const call of [
      () => runs.submit({ ...run, threadId: id }),
      () => runs.submit({ ...run, runId: id }),
      () => runs.putSchedule({ scheduleId: id, cron: "0 0 1 1 *", run }),
      () => runs.putSchedule({ scheduleId: "own", cron: "0 0 1 1 *", run: { ...run, threadId: id } }),
    ])
      await expect(call()).rejects.toThrow(errorWith("AlreadyExists"));
  }
  expect(await runs.schedules()).toEqual([]);
  await runs.createThread({ threadId: "new" });
  const { runId } = await runs.submit({ ...run, threadId: "new" });
  await runs.wait(runId);
  const { threadId: copy } = await runs.fork({ threadId: "new" });
  for (const threadId of ["a", "new", copy]) expect(await runs.getState({ threadId })).toMatchObject({ threadId });
  const graph = await connectGraph("recall", { url: baseUrl, fetch: connectAs(api, "contextOf", "acme").fetch });
  await expect(graph.getState({ threadId: "none" })).rejects.toThrow(errorWith("NotFound"));
  await expect(graph.invoke({}, { threadId: "none" })).rejects.toThrow(errorWith("AlreadyExists"));
});

test.each(sources)("a server that is itself a tenant by %s cannot forward another tenant's calls", async (source) => {
  const { api, submit, ports } = await serve();
  await submit("acme", "a");
  const server = runsFetch({ runs: connectAs(api, source, "acme").runs, ports }, tenantServerOptions);
  expect(await connectAs(server, "contextOf", "acme").runs.get("a")).toMatchObject({ runId: "a" });
  const { runs } = connectAs(server, "contextOf", "globex");
  for (const call of [() => runs.get("a"), () => runs.list(), () => runs.searchItems({})])
    await expect(call()).rejects.toThrow(errorWith("PermissionDenied"));
});

test("an ID that both a token and a backend have used means the token's run", async () => {
  const { api, submit } = await serve();
  const { runs } = connectAs(api, "token", "acme");
  await runs.submit({ graph: "recall", runId: "a", metadata: { by: "token" } });
  await submit("acme", "a");
  expect(await runs.get("a")).toMatchObject({ metadata: { by: "token" } });
});

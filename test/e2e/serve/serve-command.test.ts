/** `agentmatic serve` and `agentmatic dev` with workers that they start themselves. */
import { existsSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { RemoteGraph } from "@langchain/langgraph/remote";
import { Client } from "@langchain/langgraph-sdk";
import { expect, it, vi } from "vitest";
import { connectRuns } from "../../../adapters/cluster/mod.ts";
import { root } from "../../support/imports.ts";
import { run } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { waitForReload, waitForWorker } from "../../support/readiness.ts";
import { sampled } from "../../support/seed.ts";
import { cli, preparedBy, projectConfig, startServer, startupTimeout } from "./support/processes.ts";

vi.setConfig({ testTimeout: 240_000 });

const say = (content: string) => ({ messages: [{ type: "human", content }] });

it("serves a LangGraph project to separate users, restarts its worker and leaves none behind", async () => {
  const cwd = createProject();
  const server = await startServer(cwd, ["serve", projectConfig, "--workers", "1"]);
  await using child = server.child;
  const { apiUrl } = server;
  const [ada, bob] = [new Client({ apiUrl, apiKey: "key-of-ada" }), new Client({ apiUrl, apiKey: "key-of-bob" })];
  expect(child.output).toContain("ui_config");
  expect(child.output).not.toContain("node_version");
  expect(existsSync(join(cwd, ".agentmatic/serve.db"))).toBe(true);

  const { thread_id } = await ada.threads.create();
  const graph = new RemoteGraph({ graphId: "chat", client: ada });
  const config = { configurable: { thread_id } };
  expect((await graph.invoke(say("first"), config)).messages.at(-1).content).toBe("Hello first");
  await ada.store.putItem(["ada"], "drink", { name: "tea" });

  expect(await ada.threads.search()).toHaveLength(1);
  expect(await bob.threads.search()).toEqual([]);
  await expect(bob.threads.getState(thread_id)).rejects.toMatchObject({ status: 404 });
  await expect(bob.store.getItem(["ada"], "drink")).rejects.toMatchObject({ status: 403 });
  await expect(bob.store.searchItems([])).rejects.toMatchObject({ status: 403 });
  for (const prefix of ["/langgraph", ""])
    expect((await fetch(new URL(`${prefix}/threads/${thread_id}/state`, apiUrl))).status).toBe(401);

  process.kill(preparedBy(cwd, "first")[0]!, "SIGKILL");
  expect((await graph.invoke(say("second"), config)).messages).toHaveLength(4);
  // The worker shares the server's stderr, so this resolves only once the worker has exited too.
  await child.kill();
});

it("serves a native module with tokens and probes, and exits on SIGTERM despite the module's timer", async () => {
  const token = "t".repeat(40);
  const cwd = createProject({
    tokens: `app ${token} read,run`,
    "agentmatic.config.mjs": `import { Annotation, START, StateGraph } from ${JSON.stringify(join(root, "src/mod.ts"))};
      setInterval(() => {}, 1000);
      export const graph = new StateGraph({ n: Annotation() })
        .addNode("double", ({ n }) => ({ n: 2 * n })).addEdge(START, "double").compile({ name: "math" });`,
  });
  const server = await startServer(cwd, ["serve", "--workers", "1", "--tokens", "tokens", "--metrics", "0"]);
  await using child = server.child;
  const { apiUrl } = server;
  expect(await new Client({ apiUrl, apiKey: token }).runs.wait(null, "math", { input: { n: 2 } })).toEqual({ n: 4 });
  await expect(new Client({ apiUrl, apiKey: "wrong" }).threads.search()).rejects.toMatchObject({ status: 401 });
  for (const path of ["/runs", "/metrics", "/healthz/runs"])
    expect((await fetch(new URL(path, apiUrl))).status).toBe(401);
  for (const path of ["/", "/healthz", "/readyz"]) {
    const statuses = ["GET", "HEAD", "DELETE"].map(
      async (method) => (await fetch(new URL(path, apiUrl), { method })).status,
    );
    expect(await Promise.all(statuses)).toEqual([200, 200, 401]);
  }
  expect((await fetch(new URL("/runs", apiUrl), { headers: { authorization: `Bearer ${token}` } })).status).toBe(200);
  const { metrics } = await waitForWorker(child);
  await expect.poll(async () => (await fetch(`http://${metrics}/readyz`)).status, { timeout: 30_000 }).toBe(200);
  expect(await child.stop(60_000)).toMatchObject({ code: 0 });
});

it("fires a workflow's schedule, also on demand and with a key, and refuses invalid schedules", async () => {
  const cwd = createProject({
    "agentmatic.config.mjs": `import { workflow } from ${JSON.stringify(join(root, "src/mod.ts"))};
      const schedule = { cron: process.env.CRON ?? "* * * * * *", input: { shop: "berlin" } };
      const validate = (value) => (value.shop ? { value } : { issues: [{ path: ["shop"], message: "is required" }] });
      const input = { "~standard": { version: 1, vendor: "test", validate } };
      export const sync = workflow({ name: "sync", input, key: ({ shop }) => shop, schedule }, ({ shop }) => shop);`,
  });
  const server = await startServer(cwd, ["serve", "--workers", "1"]);
  await using child = server.child;
  const get = async (path: string) => await (await fetch(new URL(path, server.apiUrl))).json();
  const lastRunId = async () => (await get("/schedules")).schedules[0].lastRunId;
  await expect.poll(lastRunId, { timeout: 60_000 }).toBeDefined();
  expect(await get(`/runs/${await lastRunId()}/result`)).toMatchObject({ output: "berlin" });
  const body = JSON.stringify({ cron: "0 7 * * *", run: { graph: "sync", input: {} } });
  const headers = { "content-type": "application/json" };
  const put = await fetch(new URL("/schedules/daily", server.apiUrl), { method: "PUT", headers, body });
  expect(await put.text()).toContain("run.input.shop: is required");
  const command = [cli, "schedules", "run", "workflow.sync", "--server", new URL(server.apiUrl).host];
  expect((await run(process.execPath, command, { cwd, ...startupTimeout })).output).toMatch(/^workflow\.sync@/);
  await child.stop(60_000);
  const args = [cli, "serve", "--workers", "1", "--listen", "127.0.0.1:0"];
  const refused = await run(process.execPath, args, { cwd, env: { CRON: "daily" }, ...startupTimeout });
  expect(refused.output).toContain('workflow "sync": schedule.cron');
});

it("rejects a public address without authentication before starting anything", async () => {
  const cwd = createProject({ "graphs.ts": "" });
  const result = await run(process.execPath, [cli, "serve", "graphs.ts", "--listen", "0.0.0.0:0"], { cwd });
  expect(result).toMatchObject({ code: 1, output: expect.stringContaining("--allow-unauthenticated") });
  expect(existsSync(join(cwd, ".agentmatic"))).toBe(false);
});

it("dev finds langgraph.json, and reloads both the workers and the graph description", async () => {
  const cwd = createProject({
    "package.json": '{ "type": "module" }',
    "langgraph.json": '{ "graphs": { "agent": "./agent.ts:graph" } }',
    "name.ts": 'export const name = "before";',
    "agent.ts": `import { Annotation, START, StateGraph } from "@langchain/langgraph";
      import { name } from "./name.js";
      export const graph = new StateGraph(Annotation.Root({ name: Annotation() }))
        .addNode(name, () => ({ name })).addEdge(START, name);`,
  });
  symlinkSync(join(root, "node_modules"), join(cwd, "node_modules"));
  const server = await startServer(cwd, ["dev", "--workers", "1"]);
  await using child = server.child;
  const client = new Client({ apiUrl: server.apiUrl, apiKey: null });
  const nodes = async () => (await client.assistants.getGraph("agent")).nodes.map(({ id }) => id);
  expect(await nodes()).toContain("before");
  writeFileSync(join(cwd, "name.ts"), 'export const name = "after";');
  await waitForReload(child, startupTimeout);
  expect(await nodes()).toContain("after");
  expect(await client.runs.wait(null, "agent", { input: { name: "" } })).toEqual({ name: "after" });
});

it.each(sampled(["mts", "mjs"]))(
  "checks signals and schedules in dev, never against outdated schemas: .%s",
  async (extension) => {
    const file = `graphs.${extension}`;
    const source = (field: string) => `import { workflow } from ${JSON.stringify(join(root, "src/mod.ts"))};
    const validate = (value) => (value.${field} ? { value } : { issues: [{ path: ["${field}"], message: "is required" }] });
    const schema = { "~standard": { version: 1, vendor: "test", validate } };
    export const order = workflow({ name: "order", input: schema, signals: { paid: schema } }, (_, ctx) => ctx.sleep(3_600_000));`;
    const cwd = createProject({ [file]: source("cents") });
    const server = await startServer(cwd, ["dev", file, "--workers", "1"]);
    await using child = server.child;
    await using runs = connectRuns(new URL(server.apiUrl).host);
    const { threadId } = await runs.submit({ graph: "order", input: { cents: 1 } });
    await expect(runs.signal({ threadId, name: "paid", payload: {} })).rejects.toThrow("cents: is required");
    writeFileSync(join(cwd, file), source("euros"));
    await waitForReload(child, startupTimeout);
    const schedule = { scheduleId: "daily", cron: "0 7 * * *", run: { graph: "order", input: { cents: 1 } } };
    await expect(runs.putSchedule(schedule)).rejects.toThrow("run.input.euros: is required");
    expect(await runs.signal({ threadId, name: "paid", payload: { euros: 1 } })).toEqual({ duplicate: false });
  },
);

/** Thread records, search and the long-term store through a worker, gRPC, HTTP and the command line. */
import * as langgraph from "@langchain/langgraph";
import { afterAll, expect, onTestFinished, test, vi } from "vitest";
import { ClusterConfig, connectRuns, runsFetch, serveRuns, tokenAccess } from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { AgentmaticStore } from "../../../adapters/langgraph/agentmatic-store.ts";
import { serveWorker } from "../../../adapters/node/mod.ts";
import { makeProgram } from "../../../bin/commands/program.ts";
import { AgentmaticError, Annotation, LongTermStore, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { dataApiOf } from "../../../src/run/api/data-api-of.ts";
import type { RunsApi, SubmitRequest } from "../../../src/run/api/runs-api.ts";
import { filterRunsByRegion } from "../../../src/run/residency/cross-zone/filter-runs-by-region.ts";
import { storeForRun } from "../../../src/storage/long-term-store/store-for-run.ts";
import { errorWith, nodeFailedWith } from "../../support/error-matchers.ts";

const builder = new StateGraph({ key: Annotation<string>(), visits: Annotation<number>() })
  .addNode("visit", async ({ key }, { store }) => {
    const visits = Number((await store.get(["visits"], key))?.value.visits ?? 0) + 1;
    await store.put(["visits"], key, { visits });
    return { visits };
  })
  .addEdge(START, "visit");

const region = "eu-west-1";
const grants = {
  operator: {},
  acme: { tenant: "acme" },
  other: { tenant: "other" },
  european: { residency: ["eu"] },
  writer: { actions: ["run"] as const },
};
const tokenOf = (name: string) => name.padEnd(32, "-");
const access = tokenAccess(
  Object.entries(grants).map(([subject, grant]) => ({
    subject,
    token: tokenOf(subject),
    actions: ["read", "run"],
    ...grant,
  })),
);
const saver = new MemorySaver({ region });
const worker = await serveWorker({
  listen: "127.0.0.1:0",
  graphs: [builder.compile({ name: "visit" })],
  store: saver,
  region,
});
const config = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)], region });
const coordinator = config.coordinator(saver);
const server = await serveRuns({ listen: "127.0.0.1:0", coordinator, access });

afterAll(async () => {
  await server.close();
  await config.close();
  await worker.close({ drainMs: 0 });
});

function connect(name: keyof typeof grants, options: { region?: string } = {}) {
  const client = connectRuns([formatAddress(server.address)], { token: tokenOf(name), ...options });
  onTestFinished(() => client.close());
  return client;
}

async function visit(runs: RunsApi, key: string, request: Partial<SubmitRequest> = {}) {
  const { run, output } = await runs.wait((await runs.submit({ graph: "visit", input: { key }, ...request })).runId);
  return run.error?.code ?? (output as { visits: number }).visits;
}

async function http(method: string, path: string, body?: object) {
  const init = {
    method,
    headers: { authorization: `Bearer ${tokenOf("operator")}` },
    body: body ? JSON.stringify(body) : null,
  };
  const response = await runsFetch(coordinator, { access })(new Request(`http://localhost${path}`, init));
  return response.ok && response.status !== 204 ? await response.json() : response.status;
}

test("a tenant's threads share memory that no other tenant can reach", async () => {
  const [acme, other, operator] = [connect("acme"), connect("other"), connect("operator")];
  const metadata = { topic: "tenants" };
  await acme.createThread({ threadId: "t", metadata });
  expect(await visit(acme, "k", { threadId: "t", runId: "r", metadata })).toBe(1);
  expect(await visit(acme, "k")).toBe(2);
  expect(await acme.searchRuns({ metadata })).toMatchObject({ runs: [{ runId: "r", threadId: "t", metadata }] });
  expect(await acme.searchThreads({ metadata })).toMatchObject({ threads: [{ threadId: "t", lastRunId: "r" }] });

  expect(await other.searchRuns({ tenant: "acme" })).toEqual({ runs: [] });
  expect(await other.searchThreads({ tenant: "acme" })).toEqual({ threads: [] });
  expect(await other.searchItems({ tenant: "acme" })).toEqual([]);
  expect(await other.listNamespaces({ tenant: "acme" })).toEqual([]);
  await expect(other.getThread({ threadId: "acme/t" })).rejects.toMatchObject({ code: "NotFound" });
  expect(await visit(other, "k", { threadId: "acme/t", context: { caller: "acme" } })).toBe(1);

  expect(await visit(operator, "k", { threadId: "acme/t" })).toBe(3);
  expect(await new LongTermStore(acme).get(["visits"], "k")).toMatchObject({ value: { visits: 3 } });
  expect(await visit(operator, "k", { threadId: "chat/1" })).toBe(1);
  expect(await visit(operator, "k", { threadId: "mail/1" })).toBe(2);
  expect((await connect("writer").patchThread({ threadId: "acme/t", metadata: {} })).metadata).toEqual({});
});

test("data under a residency rule reaches neither other regions nor unrestricted runs", async () => {
  const european = connect("european");
  const metadata = { topic: "residency" };
  await european.createThread({ threadId: "eu", metadata });
  await european.putItem({ namespace: ["visits"], key: "eu", value: { visits: 10 } });
  expect(await visit(coordinator.runs, "eu", { threadId: "eu", metadata })).toBe(11);
  expect(await visit(coordinator.runs, "eu")).toBe("ResidencyViolation");
  expect((await european.searchRuns({ metadata })).runs).toHaveLength(1);

  const violation = { code: "ResidencyViolation" };
  const outside = dataApiOf(filterRunsByRegion(coordinator.runs, "us-east-1", coordinator.enforcer));
  expect(await outside.searchRuns({ metadata })).toEqual({ runs: [] });
  expect(await outside.searchThreads({ metadata, limit: 1 })).toEqual({ threads: [] });
  expect(await outside.searchItems({ filter: { visits: 11 } })).toEqual([]);
  for (const api of [outside, connect("operator", { region: "us-east-1" })]) {
    await expect(api.getThread({ threadId: "eu" })).rejects.toMatchObject(violation);
    await expect(api.getItem({ namespace: ["visits"], key: "eu" })).rejects.toMatchObject(violation);
  }

  const embed = vi.fn();
  const store = storeForRun({ saver, ports: systemPorts, threadId: "eu", residency: { regions: [region] } });
  await expect(store.withIndex({ embed, region: "us-east-1" }).put(["n"], "k", {})).rejects.toMatchObject(violation);
  expect(embed).not.toHaveBeenCalled();
});

test("a store outage in a node does not fail the run", async () => {
  const putDocument = saver.putDocument.bind(saver);
  let outages = 1;
  const spy = vi.spyOn(saver, "putDocument").mockImplementation(async (put) => {
    if (put.key.startsWith("item/") && outages-- > 0) throw new AgentmaticError("Unavailable", "down");
    await putDocument(put);
  });
  onTestFinished(() => spy.mockRestore());
  expect(await visit(coordinator.runs, "outage")).toBe(1);
});

test("in-process runs use the checkpointer's store and record their metadata", async () => {
  const metadata = { topic: "local" };
  await builder.compile({ checkpointer: saver }).invoke({ key: "local" }, { threadId: "local", metadata });
  expect(await http("POST", "/runs/search", { metadata })).toMatchObject({ runs: [{ threadId: "local" }] });
  expect(await http("GET", "/store/items?namespace=visits&key=local")).toMatchObject({ value: { visits: 1 } });
  await expect(builder.compile().invoke({ key: "local" })).rejects.toThrow(
    nodeFailedWith(errorWith("FailedPrecondition", {}, "checkpointer")),
  );
});

test("a LangGraph.js graph shares items with the HTTP API", async () => {
  const store = new AgentmaticStore(saver);
  const graph = new langgraph.StateGraph(langgraph.Annotation.Root({ text: langgraph.Annotation<string> }))
    .addNode("move", async (_state, runtime) => {
      const item = await runtime.store!.get(["mail", "inbox"], "k");
      await runtime.store!.put(["mail", "archive"], "k", item!.value);
      await runtime.store!.delete(["mail", "inbox"], "k");
      return {};
    })
    .addEdge(langgraph.START, "move")
    .compile({ store });
  expect(await http("PUT", "/store/items", { namespace: ["mail", "inbox"], key: "k", value: { a: 1 } })).toBe(204);
  await graph.invoke({ text: "" });
  expect(await store.listNamespaces({ prefix: ["mail"] })).toEqual([["mail", "archive"]]);
  expect(await store.search(["mail"], { filter: { a: 1 } })).toMatchObject([{ key: "k", createdAt: expect.any(Date) }]);
});

test.each<[string, string, object]>([
  ...[{ after: "x" }, { statuses: "failed" }, { metadata: [] }, { tenant: 1 }, { limit: 0 }, { sinceMs: "1" }].map(
    (body): [string, string, object] => ["POST", "/runs/search", body],
  ),
  ["POST", "/runs", { graph: "visit", metadata: { text: "x".repeat(20_000) } }],
  ["POST", "/threads", { threadId: "lg/t" }],
  ["PUT", "/store/items", { namespace: [], key: "k", value: {} }],
  ["PUT", "/store/items", { namespace: ["n"], key: "k", value: 1 }],
  ["POST", "/store/items/search", { filter: { a: { $like: 1 } } }],
])("%s %s rejects invalid request %#", async (method, path, body) => {
  expect(await http(method, path, body)).toBe(400);
});

test("the command line manages and finds threads and runs", async () => {
  vi.stubEnv("AGENTMATIC_TOKEN", tokenOf("operator"));
  const write = vi.spyOn(process.stdout, "write").mockReturnValue(true);
  onTestFinished(() => {
    write.mockRestore();
    vi.unstubAllEnvs();
  });
  const cli = async (line: string) => {
    const program = await makeProgram({ version: "0", worker: { script: "", args: [] }, modules: {} as never });
    await program.parseAsync(["--server", formatAddress(server.address), ...line.split(" ")], { from: "user" });
    return write.mock.lastCall?.[0];
  };
  await cli("threads create cli");
  await cli('threads update cli --metadata {"cli":1}');
  await cli('runs submit visit --thread cli --run cli-1 --input {"key":"cli"} --metadata {"cli":1} --wait');
  expect(await cli('runs search --metadata {"cli":1} --since 1h')).toMatch(/cli-1 +succeeded +visit/);
  expect(await cli('threads search --metadata {"cli":1} --status idle')).toMatch(/cli +idle +visit/);
  await cli("threads delete cli");
  expect(await http("GET", "/threads/cli")).toBe(404);
});

/** An application submits runs to another residency zone. A proxy records the bytes that cross the border. */
import { type AddressInfo, connect, createServer } from "node:net";
import { Auth } from "@langchain/langgraph-sdk/auth";
import { afterAll, beforeAll, beforeEach, expect, test } from "vitest";
import {
  ClusterConfig,
  type Coordinator,
  connectRuns,
  langGraphFetch,
  runsFetch,
  serveRuns,
} from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { AgentmaticError, Annotation, interrupt, START, StateGraph } from "../../../../src/mod.ts";
import type { RunsApi } from "../../../../src/run/api/runs-api.ts";
import { regionHeader } from "../../../../src/run/residency/cross-zone/redacted-runs-api.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { collect } from "../../../support/collect.ts";
import { refusingAddress } from "../../../support/network/unreachable.ts";
import { post } from "../../langgraph-api/test-cluster.ts";

const taint = "Ada-Lovelace";
const regions = { eu: "eu-west-1", us: "us-east-1" } as const;
const residency = { regions: [regions.eu] };

const graph = new StateGraph({ name: Annotation<string>(), log: Annotation<string[]>() })
  .addNode(`look-up ${taint}`, ({ name }, ctx) => {
    ctx.stream({ name });
    if (name.startsWith("bad")) throw new Error(`${name} is unknown`);
    if (name.startsWith("ask")) interrupt({ question: `are you ${name}?` });
    return { log: [`seen ${name}`] };
  })
  .addEdge(START, `look-up ${taint}`)
  .compile({ name: "look" });

/** Starts a TCP proxy that records the traffic in both directions. */
async function startRecordingProxy(port: number) {
  const received: Buffer[] = [];
  const sent: Buffer[] = [];
  let connections = 0;
  const server = createServer((client) => {
    connections++;
    const inner = connect(port, "127.0.0.1");
    client.on("data", (bytes: Buffer) => sent.push(bytes)).on("error", () => {});
    inner.on("data", (bytes: Buffer) => received.push(bytes)).on("error", () => {});
    client.pipe(inner);
    inner.pipe(client);
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const text = (chunks: readonly Buffer[]) => Buffer.concat(chunks).toString("latin1");
  return {
    address: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    received,
    sent,
    connections: () => connections,
    responseText: () => text(received),
    requestText: () => text(sent),
    close: () => void server.close(),
  };
}

const stack = new AsyncDisposableStack();
let inside: Coordinator;
let outside: Coordinator;
let border: Awaited<ReturnType<typeof startRecordingProxy>>;
let runs: RunsApi;
let euStore: MemorySaver;

async function startZone(
  zone: keyof typeof regions,
  options: { gateways?: Record<string, string>; strict?: boolean } = {},
) {
  const memory = new MemoryStore();
  const open = () => new MemorySaver({ store: memory, zone, region: regions[zone] });
  const region = regions[zone];
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [graph], store: open(), region });
  stack.defer(() => worker.close({ drainMs: 0 }));
  const workers = [formatAddress(worker.address)];
  const config = new ClusterConfig({ topology: "coordinator-worker", workers, region, ...options });
  stack.defer(() => config.close());
  const store = open();
  return { coordinator: config.coordinator(store), store, config };
}

beforeAll(async () => {
  const eu = await startZone("eu");
  inside = eu.coordinator;
  euStore = eu.store;
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator: inside });
  stack.defer(() => server.close());
  border = await startRecordingProxy(server.address.port);
  stack.defer(() => border.close());
  outside = (await startZone("us", { gateways: { eu: border.address } })).coordinator;
  runs = outside.runs;
});
afterAll(() => stack.disposeAsync());
beforeEach(() => {
  border.received.length = 0;
  border.sent.length = 0;
});

test("stores and executes a run in its own zone, and returns only its status", async () => {
  const context = { caller: taint, residency };
  const run = await runs.submit({
    graph: "look",
    runId: "eu::r1",
    threadId: "eu::t1",
    input: { name: taint },
    context,
  });
  expect(run).toMatchObject({ runId: "eu::r1", threadId: "eu::t1", graph: { name: "look" }, history: [] });
  const ended = await runs.wait("eu::r1");
  expect(ended).toMatchObject({ run: { status: "succeeded" }, output: null, interrupts: [] });
  const frames = await collect(runs.join("eu::r1"));
  expect(frames.length).toBeGreaterThan(1);
  expect(frames.at(-1)).toMatchObject({ type: "end", run: { status: "succeeded" }, output: null });
  expect(border.requestText()).toContain(taint);
  expect(border.responseText()).not.toContain(taint);
  // Callers inside the zone see everything.
  expect((await inside.runs.getState({ threadId: "eu::t1" })).values).toEqual({ name: taint, log: [`seen ${taint}`] });
  expect((await euStore.getRun("eu::r1"))?.spec).toMatchObject({ caller: taint, residency });
  expect(await outside.saver.listRuns({ limit: 10 })).toEqual([]);
});

test("only codes and statuses cross the border, not messages, interrupts or other callers' IDs", async () => {
  const threadId = `eu::${taint}`;
  const context = { caller: taint, correlationId: taint };
  const executeInside = async (name: string, runId: string, thread = threadId) => {
    await inside.runs.submit({ graph: "look", runId, threadId: thread, input: { name }, context });
    await inside.runs.wait(runId);
  };
  await executeInside(`bad ${taint}`, "eu::bad");
  await executeInside(`ask ${taint}`, "eu::ask", `${threadId}2`);

  expect(await runs.get("eu::bad")).toMatchObject({ threadId: "", status: "failed", error: { code: "NodeFailed" } });
  expect(await runs.wait("eu::ask")).toMatchObject({ run: { status: "interrupted" }, interrupts: [] });
  await collect(runs.join("eu::bad"));
  await collect(runs.join("eu::ask", { events: ["values", "updates", "custom", "tasks", "checkpoints"] }));
  expect(await runs.cancel("eu::ask")).toMatchObject({ status: "cancelled" });
  expect((await runs.retry("eu::bad")).runId).toBe("eu::bad");
  const rejected: (() => Promise<unknown>)[] = [
    () => runs.getState({ threadId }),
    () => runs.getHistory({ threadId }),
    () => runs.list({ threadId }),
  ];
  for (const call of rejected) await expect(call()).rejects.toMatchObject({ code: "ResidencyViolation" });
  // Connect sends errors as plain text, which the proxy can search. gRPC does not.
  const client = connectRuns(border.address, { region: regions.us, transport: "connect" });
  await expect(client.getState({ threadId })).rejects.toMatchObject({ code: "ResidencyViolation" });
  await expect(client.resume({ threadId, answer: taint, graph: taint })).rejects.toMatchObject({
    code: "FailedPrecondition",
    message: expect.not.stringContaining(taint),
  });
  for (const call of [() => client.threads(), () => client.list(), () => client.schedules()]) {
    await expect(call()).rejects.toMatchObject({ code: "ResidencyViolation" });
  }
  expect(await client.workers()).toMatchObject({ workers: [], problems: [] });
  const hook = { graph: "look", runId: "eu::hook", input: {}, webhook: `http://${border.address}/hook` };
  await expect(client.submit(hook)).rejects.toMatchObject({ code: "InvalidArgument" });
  // The unredacted message would name the thread's existing run.
  const busy = { graph: "look", threadId: `${threadId}2`, runId: "eu::ask", input: { name: "other" } };
  await expect(client.submit(busy)).rejects.toMatchObject({ code: "AlreadyExists" });
  await client.close();
  expect(border.received.length).toBeGreaterThan(10);
  expect(border.responseText()).not.toContain(taint);
});

test("redacts output for applications in another or an unknown region, but not for local ones or end users", async () => {
  await inside.runs.submit({ graph: "look", runId: "eu::r3", input: { name: taint } });
  const outputFor = async (options: { region?: string }) => {
    await using client = connectRuns(border.address, options);
    return (await client.wait("eu::r3")).output;
  };
  expect(await outputFor({ region: "" })).toBeNull();
  expect(await outputFor({ region: "eu-central-1" })).toBeNull();
  expect(await outputFor({ region: regions.eu })).toMatchObject({ name: taint });
  expect(await outputFor({})).toMatchObject({ name: taint });
  const reply = runsFetch(inside, { access: "open" });
  const fetchResult = async (headers: Record<string, string>) =>
    await (await reply(new Request("http://runs/runs/eu::r3/result", { headers }))).text();
  expect(await fetchResult({ [regionHeader]: "us-east-1" })).not.toContain(taint);
  expect(await fetchResult({})).toContain(taint);
  const json = await fetch(`http://${border.address}/runs/eu::r3/result`, { headers: { [regionHeader]: "unknown" } });
  expect(await json.json()).toMatchObject({ run: { status: "succeeded" }, output: null });
});

test("rejects IDs without a zone instead of assuming the local zone", async () => {
  const rejected = { code: "ResidencyViolation", details: { zone: "" } };
  const config = new ClusterConfig({
    topology: "coordinator-worker",
    workers: [refusingAddress],
    region: regions.us,
    gateways: { eu: border.address },
  });
  stack.defer(() => config.close());
  // This store has no zone, so it would accept any ID.
  const store = new MemorySaver({ region: regions.us });
  const coordinator = config.coordinator(store);
  for (const ids of [{ threadId: "customer-42" }, { runId: "r" }, {}]) {
    await expect(coordinator.runs.submit({ graph: "look", ...ids, input: { name: taint } })).rejects.toMatchObject(
      rejected,
    );
  }
  expect(await store.listRuns({ limit: 1 })).toEqual([]);
});

test("serves the local zone normally, and rejects a cross-zone invoke before sending its input", async () => {
  await runs.submit({ graph: "look", runId: "us::r", input: { name: taint } });
  expect((await runs.wait("us::r")).output).toMatchObject({ log: [`seen ${taint}`] });
  const request = { threadId: "eu::t4", graph: { name: "look", version: "1" }, kind: "input", events: [] } as const;
  const input = encodeValue({ name: taint });
  await expect(outside.start({ ...request, input })).rejects.toThrow(border.address);
  expect(border.requestText()).not.toContain(taint);
});

test("rejects a p2p application outside the residency rule of a run or its thread", async () => {
  const start = async (region: string, threadId: string, rule?: typeof residency) => {
    await using config = new ClusterConfig({ topology: "p2p", peers: [border.address], region });
    const runner = config.runner({ saver: euStore, graph: { name: "look", version: graph.plan.version } });
    const context = rule ? { residency: rule } : {};
    const input = encodeValue({ name: taint });
    const served = { name: "look", version: graph.plan.version };
    const { end } = await runner.start({ threadId, graph: served, kind: "input", input, context, events: [] });
    return (await end).status;
  };
  const rejected = {
    code: "ResidencyViolation",
    details: { gate: "admission" },
    message: expect.stringContaining(regions.us),
  };
  await expect(start(regions.us, "eu::ruled", residency)).rejects.toMatchObject(rejected);
  expect(await start(regions.eu, "eu::ruled", residency)).toBe("succeeded");
  border.sent.length = 0;
  await expect(start(regions.us, "eu::ruled")).rejects.toMatchObject(rejected);
  expect(border.requestText()).not.toContain(taint);
  expect(await start(regions.us, "eu::free")).toBe("succeeded");
});

test("carries an authenticated caller's tenant, user and rule through the gateway", async () => {
  const sendAs = (rule: string, path: string, body: object, method = "POST") => {
    const access = () => ({ subject: "web", actions: ["read", "run"] as const, tenant: "acme", residency: [rule] });
    return runsFetch(outside, { access })(new Request(`http://runs${path}`, { ...post(body), method }));
  };
  const run = { graph: "look", input: { name: taint }, context: { user: "mia" } };
  expect((await sendAs("us", "/runs", { ...run, runId: "eu::refused" })).ok).toBe(false);
  const wider = { ...run, runId: "eu::wider", context: { residency: "eu" } };
  expect((await sendAs(regions.eu, "/runs", wider)).ok).toBe(false);
  expect(border.requestText()).not.toContain(taint);

  await sendAs(regions.eu, "/runs", { ...run, runId: "eu::own" });
  expect((await euStore.getRun("eu::acme/own"))?.spec).toMatchObject({ tenant: "acme", user: "mia", residency });
  await sendAs(regions.eu, "/schedules/eu::yearly", { cron: "0 0 1 1 *", run }, "PUT");
  expect(await inside.runs.schedules()).toMatchObject([{ run: { context: { tenant: "acme", residency } } }]);
  await sendAs(regions.eu, "/threads/eu::early/signals", { name: "go" });
  expect(await inside.enforcer.threadRule("eu::acme/early")).toEqual(residency);
  await sendAs(regions.us, "/runs", { ...run, runId: "us::own" });
  expect((await outside.saver.getRun("us::acme/own"))?.spec.residency).toEqual({ regions: [regions.us] });
});

test("confines the tenant that contextOf names to its own IDs behind the gateway", async () => {
  const handler = runsFetch(outside, {
    access: "open",
    contextOf: (headers) => ({ tenant: headers.get("x-tenant")! }),
  });
  const sendAs = async (tenant: string, route: string, body: object = {}) => {
    const [method, path] = route.split(" ") as [string, string];
    const headers = { "x-tenant": tenant };
    const init = method === "GET" ? { headers } : { ...post(body, headers), method };
    const response = await handler(new Request(`http://runs${path}`, init));
    await response.text();
    return response.ok ? "ok" : response.status;
  };
  const run = { graph: "look", input: { name: "ask" } };
  const schedule = { cron: "0 0 1 1 *", run };
  expect(await sendAs("globex", "POST /runs", { ...run, runId: "eu::order" })).toBe("ok");
  expect(await sendAs("globex", "PUT /schedules/eu::report", schedule)).toBe("ok");
  await inside.runs.wait("eu::order");
  const routes = [
    "GET /runs/eu::order",
    "GET /runs/eu::order/result",
    "GET /runs/eu::order/events",
    "DELETE /runs/eu::order",
    "POST /schedules/eu::report/pause",
    "DELETE /schedules/eu::report",
  ];
  const sendAll = async (tenant: string) => {
    const statuses = [];
    for (const route of routes) statuses.push(await sendAs(tenant, route));
    return statuses;
  };
  expect(await sendAll("acme")).toEqual(routes.map(() => 404));
  expect(await sendAs("acme", "PUT /schedules/eu::report", schedule)).toBe(409);
  expect(await inside.runs.get("eu::order")).toMatchObject({ status: "interrupted" });
  expect(await sendAll("globex")).toEqual(routes.map(() => "ok"));
});

test("the LangGraph API serves its own zone's users, and refers the others without storing their input", async () => {
  const { coordinator, store } = await startZone("us", { gateways: { eu: border.address } });
  const auth = new Auth().authenticate(({ headers }) => ({
    identity: "mia",
    permissions: [],
    residency: headers.get("x-zone"),
  }));
  const handler = langGraphFetch(coordinator, { graphs: [graph], auth });
  const body = { assistant_id: "look", input: { name: taint } };
  const runIn = async (zone: string) =>
    (await handler(new Request("http://api/runs/wait", post(body, { "x-zone": zone })))).json();
  expect(await runIn("eu")).toMatchObject({
    code: "ResidencyViolation",
    details: { zone: "eu", gateway: border.address },
  });
  expect(await store.listRuns({ limit: 1 })).toEqual([]);
  expect(await runIn("us")).toMatchObject({ log: [`seen ${taint}`] });
});

test("strict mode forwards nothing and names the gateway in the error", async () => {
  const { coordinator } = await startZone("us", { gateways: { eu: border.address }, strict: true });
  const connections = border.connections();
  const request = { graph: "look", runId: "eu::r5", input: { name: taint } };
  const rejected = { code: "ResidencyViolation", details: { zone: "eu", gateway: border.address } };
  await expect(coordinator.runs.submit(request)).rejects.toMatchObject(rejected);
  await expect(coordinator.runs.get("eu::r5")).rejects.toMatchObject(rejected);
  await expect(collect(coordinator.runs.join("eu::r5"))).rejects.toMatchObject(rejected);
  // Not even a connection was opened.
  expect(border.connections()).toBe(connections);
});

test("without zones, redacts the runs whose residency rule excludes the caller's region", async () => {
  const store = new MemorySaver({ store: new MemoryStore(), region: regions.eu });
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [graph], store, region: regions.eu });
  stack.defer(() => worker.close({ drainMs: 0 }));
  const workers = [formatAddress(worker.address)];
  const config = new ClusterConfig({ topology: "coordinator-worker", workers, region: regions.eu });
  stack.defer(() => config.close());
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator: config.coordinator(store) });
  stack.defer(() => server.close());
  const connectFrom = (region: string) => {
    const client = connectRuns(formatAddress(server.address), { region });
    stack.defer(() => client.close());
    return client;
  };
  const [inZone, outsideZone, unknownRegion] = [connectFrom("eu-north-1"), connectFrom(regions.us), connectFrom("")];
  const input = { name: taint };
  await inZone.submit({
    graph: "look",
    runId: "ruled",
    threadId: "ruled",
    input,
    context: { residency: { regions: ["eu"] } },
  });
  await outsideZone.submit({ graph: "look", runId: "free", threadId: "free", input });
  expect((await inZone.wait("ruled")).output).toMatchObject({ name: taint });
  for (const runs of [outsideZone, unknownRegion]) {
    expect((await runs.wait("free")).output).toMatchObject({ name: taint });
    expect(await runs.getState({ threadId: "free" })).toMatchObject({ values: { name: taint } });
    expect(await runs.wait("ruled")).toMatchObject({ run: { status: "succeeded" }, output: null });
    expect(JSON.stringify(await collect(runs.join("ruled")))).not.toContain(taint);
    await expect(runs.getState({ threadId: "ruled" })).rejects.toMatchObject({ code: "ResidencyViolation" });
    const listed = (await runs.list()).runs.map(({ runId, graph: { name } }) => [runId, name]);
    expect(listed).toEqual([
      ["free", "look"],
      ["ruled", ""],
    ]);
  }
  const restrictedRun = { graph: "look", runId: "sent", input, context: { residency: { regions: [regions.eu] } } };
  expect(await outsideZone.submit(restrictedRun)).toMatchObject({ runId: "sent", correlationId: "" });
  expect(await outsideZone.wait("sent")).toMatchObject({ run: { status: "succeeded" }, output: null });
});

test("responds 503 if the gateway rejects the application's credentials", async () => {
  const access = () => Promise.reject(new AgentmaticError("Unauthenticated", "the token has expired"));
  const guarded = await serveRuns({ listen: "127.0.0.1:0", coordinator: inside, access });
  stack.defer(() => guarded.close());
  const { coordinator } = await startZone("us", { gateways: { eu: formatAddress(guarded.address) } });
  const reply = await runsFetch(coordinator, { access: "open" })(new Request("http://runs/runs/eu::r1"));
  expect([reply.status, await reply.text()]).toEqual([503, expect.stringContaining("the token has expired")]);
});

test("responds 503 instead of throwing if the store's identity cannot be read", async () => {
  const saver = overrideMethods<Saver>(euStore, {
    identity: () => Promise.reject(new AgentmaticError("Unauthenticated", "no")),
  });
  const reply = runsFetch({ runs: inside.runs, ports: inside.ports, saver }, { access: "open" });
  const headers = { [regionHeader]: regions.us };
  expect((await reply(new Request("http://runs/runs/eu::r1", { headers }))).status).toBe(503);
});

/** Every operation, over every transport, for every kind of caller. The snapshot was recorded with release 0.2's wrappers. */

import type { Interceptor } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { createConnectTransport } from "@connectrpc/connect-web";
import { expect, test } from "vitest";
import { runsFetch, serveRuns } from "../../../../adapters/cluster/mod.ts";
import { AgentmaticError } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { RunsApi } from "../../../../src/run/api/runs-api.ts";
import type { Grant } from "../../../../src/run/auth/grant.ts";
import { runClient } from "../../../../src/server/rpc/runs/client.ts";
import { collect } from "../../../support/collect.ts";
import { residency, startCluster } from "../../../unit/server/runs-service/eu-cluster.ts";

type Runs = Required<RunsApi>;
type Sample = readonly [call: (runs: Runs) => Promise<unknown>, route?: string, body?: object];
type Caller = Partial<Grant> & { readonly region?: string };

const secret = { text: "confidential" };
const threadId = "t";
const item = { namespace: ["notes"], key: "k" };
const schedule = { cron: "0 0 1 1 *", run: { graph: "g" } };
const from = { name: "extract" };
const values = { text: "again" };

const callers: Record<string, Caller> = {
  operator: {},
  reader: { actions: ["read"] },
  writer: { actions: ["run"] },
  owner: { tenant: "acme" },
  stranger: { tenant: "birch" },
  abroad: { region: "us-east-1" },
  "other zone": { region: "unknown" },
};

/** In order of execution: reads, writes, deletions. A new operation does not compile without a sample. */
const samples: Record<keyof Runs, Sample> = {
  get: [(runs) => runs.get("t"), "GET /runs/t"],
  wait: [(runs) => runs.wait("t"), "GET /runs/t/result"],
  join: [(runs) => collect(runs.join("t")), "GET /runs/t/events"],
  list: [(runs) => runs.list(), "GET /runs"],
  searchRuns: [(runs) => runs.searchRuns({}), "POST /runs/search", {}],
  getStats: [(runs) => runs.getStats({}), "POST /runs/stats", {}],
  getTimeline: [(runs) => runs.getTimeline({ runId: "t" })],
  getModelCall: [(runs) => runs.getModelCall({ runId: "t", callId: "none" })],
  listTasks: [(runs) => runs.listTasks({ runId: "t" })],
  getLog: [(runs) => runs.getLog({ runId: "t" }), "GET /runs/t/logs"],
  listChildren: [(runs) => runs.listChildren({ runId: "t" }), "GET /runs/t/children"],
  listGraphs: [(runs) => runs.listGraphs({})],
  getPermissions: [(runs) => runs.getPermissions({})],
  workers: [(runs) => runs.workers(), "GET /workers"],
  threads: [(runs) => runs.threads(), "GET /threads"],
  searchThreads: [(runs) => runs.searchThreads({}), "POST /threads/search", {}],
  getThread: [(runs) => runs.getThread({ threadId }), "GET /threads/t"],
  getState: [(runs) => runs.getState({ threadId }), "GET /threads/t/state"],
  getHistory: [(runs) => runs.getHistory({ threadId }), "GET /threads/t/history"],
  schedules: [(runs) => runs.schedules(), "GET /schedules"],
  getItem: [(runs) => runs.getItem(item).then(orNotFound), "GET /store/items?namespace=notes&key=k"],
  searchItems: [(runs) => runs.searchItems({}), "POST /store/items/search", {}],
  listNamespaces: [(runs) => runs.listNamespaces({}), "POST /store/namespaces", {}],
  submit: [(runs) => runs.submit({ graph: "g" }), "POST /runs", { graph: "g" }],
  cancel: [(runs) => runs.cancel("t"), "DELETE /runs/t"],
  retry: [(runs) => runs.retry("t"), "POST /runs/t/retry"],
  retryFrom: [(runs) => runs.retry("t", { from }), "POST /runs/t/retry-from", { from }],
  previewRetry: [(runs) => runs.previewRetry("t"), "POST /runs/t/retry-preview", {}],
  previewRepair: [
    (runs) => runs.previewRepair("t", { action: "retry" }),
    "POST /runs/t/repair-preview",
    { action: "retry" },
  ],
  repair: [
    (runs) => runs.repair("t", { action: "retry", confirm: "c" }),
    "POST /runs/t/repair",
    { action: "retry", confirm: "c" },
  ],
  move: [(runs) => runs.move("t"), "POST /runs/t/move", {}],
  releasePermit: [(runs) => runs.releasePermit("t"), "POST /runs/t/release-permit", {}],
  fork: [(runs) => runs.fork({ threadId }), "POST /threads/t/fork", {}],
  updateState: [(runs) => runs.updateState({ threadId, values }), "POST /threads/t/state", { values }],
  resume: [(runs) => runs.resume({ threadId: "none" }), "POST /threads/none/resume", {}],
  signal: [(runs) => runs.signal({ threadId, name: "go" }), "POST /threads/t/signals", { name: "go" }],
  patchThread: [(runs) => runs.patchThread({ threadId, metadata: {} }), "PATCH /threads/t", { metadata: {} }],
  createThread: [
    (runs) => runs.createThread({ threadId, ifExists: "return" }),
    "POST /threads",
    { threadId, ifExists: "return" },
  ],
  putSchedule: [(runs) => runs.putSchedule({ ...schedule, scheduleId: "new" }), "PUT /schedules/new", schedule],
  putItem: [(runs) => runs.putItem({ ...item, value: {} }), "PUT /store/items", { ...item, value: {} }],
  pauseSchedule: [(runs) => runs.pauseSchedule("t"), "POST /schedules/t/pause"],
  resumeSchedule: [(runs) => runs.resumeSchedule("t"), "POST /schedules/t/resume"],
  runSchedule: [(runs) => runs.runSchedule("t"), "POST /schedules/t/run"],
  deleteItem: [(runs) => runs.deleteItem(item), "DELETE /store/items?namespace=notes&key=k"],
  deleteSchedule: [(runs) => runs.deleteSchedule("t"), "DELETE /schedules/t"],
  deleteThread: [(runs) => runs.deleteThread({ threadId }), "DELETE /threads/t"],
};

test.each([
  ["port", "rpc"],
  ["port", "http"],
  ["fetch", "rpc"],
  ["fetch", "http"],
])("a %s server gives each caller the recorded results over %s", async (server, protocol) => {
  const rows = [["", ...Object.keys(callers)], ...Object.keys(samples).map((name) => [name])];
  for (const caller of Object.values(callers)) {
    await using stack = new AsyncDisposableStack();
    const { client, send } = await serve(stack, caller, server === "port");
    for (const [index, [call, route, body]] of Object.values(samples).entries()) {
      rows[index + 1]!.push(await describeOutcome(protocol === "rpc" || !route ? call(client) : send(route, body)));
    }
  }
  const lines = rows.map(
    (row) =>
      `${row
        .map((cell) => cell.padEnd(21))
        .join("")
        .trimEnd()}\n`,
  );
  await expect(lines.join("")).toMatchFileSnapshot("operation-matrix.snapshot.txt");
});

async function serve(stack: AsyncDisposableStack, { region, ...grant }: Caller, hasPort: boolean) {
  const { runs, saver, enforcer } = await startCluster(stack);
  await storeSecrets(runs, grant.tenant && "acme");
  // Without the rules, a server treats every outside caller like one from another zone.
  const coordinator = { runs, saver, ports: systemPorts, ...(region !== "unknown" && { enforcer }) };
  const access = (): Grant => ({ subject: "caller", actions: ["read", "run"], ...grant });
  const port = hasPort && (await serveRuns({ listen: "127.0.0.1:0", coordinator, access }));
  const baseUrl = port ? `http://127.0.0.1:${port.address.port}` : "http://localhost";
  const handle = port ? fetch : runsFetch(coordinator, { access });
  const sessionManager = new Http2SessionManager(baseUrl);
  if (port) stack.defer(() => port.close());
  stack.defer(() => sessionManager.abort());
  const declareRegion: Interceptor = (next) => (request) => {
    if (region) request.header.set("agentmatic-region", region);
    return next(request);
  };
  const options = { baseUrl, interceptors: [declareRegion] };
  const transport = port
    ? createGrpcTransport({ ...options, sessionManager })
    : createConnectTransport({ ...options, fetch: (url, init) => handle(new Request(url, init)) });
  async function send(route: string, body?: object): Promise<string> {
    const [method = "", path] = route.split(" ");
    const headers = { "content-type": "application/json", ...(region && { "agentmatic-region": region }) };
    const response = await handle(new Request(baseUrl + path, { method, headers, body: JSON.stringify(body) }));
    const text = await response.text();
    if (response.ok) return text;
    throw new AgentmaticError(JSON.parse(text).error.code, text);
  }
  return { client: runClient(transport), send };
}

async function storeSecrets(runs: Runs, tenant: string | undefined): Promise<void> {
  const id = tenant ? `${tenant}/t` : "t";
  const context = { residency, ...(tenant && { caller: tenant }) };
  const run = { graph: "g", input: secret, metadata: secret, context };
  await runs.createThread({ threadId: id, metadata: secret, context });
  await runs.submit({ ...run, runId: id });
  await runs.wait(id);
  await runs.putSchedule({ ...schedule, scheduleId: id, run });
  await runs.putItem({ ...item, tenant, value: secret, context });
}

/** `ok` or the error code, with a star if the response shows stored content. */
function describeOutcome(call: Promise<unknown>): Promise<string> {
  const mark = (text = "") => (text.includes(secret.text) ? "*" : "");
  return call.then(
    (result) => `ok${mark(JSON.stringify(result))}`,
    ({ code, message }) => code + mark(message),
  );
}

function orNotFound(found: unknown): unknown {
  if (found === null) throw new AgentmaticError("NotFound", "The HTTP route reports a missing item as an error.");
  return found;
}

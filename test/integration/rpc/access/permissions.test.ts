/** Calls every HTTP route and RPC with every combination of permissions. A new route or RPC fails until it is listed. */

import type { DescMethod } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { createAsyncIterable } from "@connectrpc/connect/protocol";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { afterAll, describe, expect, it } from "vitest";
import { ClusterConfig, connectRuns, runsFetch, serveRuns, tokenAccess } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { listen } from "../../../../adapters/host/server/rpc-server.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { silentLogger } from "../../../../src/ports.ts";
import { type Action, actions } from "../../../../src/run/auth/grant.ts";
import { createRunsApp } from "../../../../src/server/http/create-runs-app.ts";
import { PeerService } from "../../../../src/server/rpc/gen/agentmatic/v1/raft_pb.ts";
import { RunService } from "../../../../src/server/rpc/gen/agentmatic/v1/service_pb.ts";
import { WorkerService } from "../../../../src/server/rpc/gen/agentmatic/v1/worker_pb.ts";
import { collect } from "../../../support/collect.ts";

const routes: Record<string, Action> = {
  "POST /runs": "run",
  "GET /runs": "read",
  "GET /runs/:id": "read",
  "DELETE /runs/:id": "run",
  "POST /runs/:id/retry": "run",
  "POST /runs/:id/retry-from": "run",
  "POST /runs/:id/repair": "run",
  "POST /runs/:id/retry-preview": "read",
  "POST /runs/:id/repair-preview": "read",
  "POST /runs/:id/move": "run",
  "POST /runs/:id/release-permit": "run",
  "GET /runs/:id/result": "read",
  "GET /runs/:id/events": "read",
  "GET /runs/:id/children": "read",
  "GET /runs/:id/logs": "read",
  "GET /threads": "read",
  "POST /threads/:id/resume": "run",
  "GET /threads/:id/state": "read",
  "POST /threads/:id/state": "run",
  "GET /threads/:id/history": "read",
  "POST /threads/:id/fork": "run",
  "POST /threads/:id/signals": "run",
  "GET /schedules": "read",
  "PUT /schedules/:id": "run",
  "DELETE /schedules/:id": "run",
  "POST /schedules/:id/pause": "run",
  "POST /schedules/:id/resume": "run",
  "POST /schedules/:id/run": "run",
  "POST /runs/search": "read",
  "POST /runs/stats": "read",
  "POST /threads/search": "read",
  "POST /threads": "run",
  "GET /threads/:id": "read",
  "PATCH /threads/:id": "run",
  "DELETE /threads/:id": "run",
  "GET /store/items": "read",
  "PUT /store/items": "run",
  "DELETE /store/items": "run",
  "POST /store/items/search": "read",
  "POST /store/namespaces": "read",
  "GET /workers": "read",
};
const rpcs: Record<Action, readonly string[]> = {
  read: [
    "Wait",
    "Join",
    "Get",
    "List",
    "GetState",
    "GetHistory",
    "Threads",
    "Workers",
    "ListSchedules",
    "SearchRuns",
    "GetStats",
    "SearchThreads",
    "GetThread",
    "GetTimeline",
    "GetModelCall",
    "ListTasks",
    "GetLog",
    "PreviewRetry",
    "PreviewRepair",
    "ListChildren",
    "ListGraphs",
    "GetPermissions",
    "GetItem",
    "SearchItems",
    "ListNamespaces",
    "Converse",
  ],
  run: [
    "Submit",
    "Cancel",
    "Retry",
    "RetryFrom",
    "Repair",
    "Move",
    "ReleasePermit",
    "Resume",
    "UpdateState",
    "Fork",
    "Signal",
    "PutSchedule",
    "DeleteSchedule",
    "PauseSchedule",
    "ResumeSchedule",
    "RunSchedule",
    "CreateThread",
    "PatchThread",
    "DeleteThread",
    "PutItem",
    "DeleteItem",
    "Converse",
  ],
  work: ["Describe", "Link", "Execute", "ExecuteStream"],
  admin: ["Meet", "Exchange", "ListMembers", "AddMember", "RemoveMember", "TransferLeadership"],
};

const combinations = Array.from({ length: 2 ** actions.length }, (_, bits) =>
  actions.filter((_, index) => bits & (1 << index)),
);
const tokenFor = (held: readonly Action[]) => `0123456789abcdef-${held.join("-")}`;
const bearer = (held?: readonly Action[]): Record<string, string> =>
  held ? { authorization: `Bearer ${tokenFor(held)}` } : {};
const access = tokenAccess(combinations.map((held) => ({ subject: "test", token: tokenFor(held), actions: held })));

const secret = "confidential-state";
const graph = new StateGraph({ text: Annotation<string>(), fail: Annotation<boolean>() })
  .addNode("echo", ({ text, fail }) => {
    if (fail) throw new Error(text);
    return { text };
  })
  .addEdge(START, "echo")
  .compile({ name: "echo" });

const store = new MemorySaver();
const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [graph], store, access });
const workers = [formatAddress(worker.address)];
const config = new ClusterConfig({ topology: "coordinator-worker", workers, token: tokenFor(["work"]) });
const coordinator = config.coordinator(store);
const server = await serveRuns({ listen: "127.0.0.1:0", coordinator, access });
// The listener checks permissions before any handler runs, so this needs no Raft group behind it.
const peer = await listen({
  address: { host: "127.0.0.1", port: 0 },
  routes: (router) => router.service(PeerService, {}),
  access,
  logger: silentLogger,
});
for (const runId of ["done", "failed"]) {
  await coordinator.runs.submit({ runId, graph: "echo", input: { text: secret, fail: runId === "failed" } });
  await coordinator.runs.wait(runId);
}

afterAll(async () => {
  await Promise.all([peer.close(), server.close()]);
  await config.close();
  await worker.close({ drainMs: 0 });
});

it("lists every HTTP route", () => {
  const served = createRunsApp(coordinator.runs).routes.filter(({ method }) => method !== "ALL");
  expect(new Set(served.map(({ method, path }) => `${method} ${path}`))).toEqual(new Set(Object.keys(routes)));
});

describe.each([
  ["serveRuns", (request: Request) => fetch(request)],
  ["runsFetch", runsFetch(coordinator, { access })],
])("%s", (_, handle) => {
  async function send(route: string, held?: readonly Action[], body?: object, accept = "*/*") {
    const id = route === "DELETE /threads/:id" ? "unused" : "done";
    const [method = "", path] = route.replace(":id", id).split(" ");
    const init = { method, headers: { ...bearer(held), accept }, body: body ? JSON.stringify(body) : null };
    const response = await handle(new Request(`http://${formatAddress(server.address)}${path}`, init));
    return { status: response.status, text: await response.text() };
  }

  it.each(Object.entries(routes))("%s requires %s", async (route, needed) => {
    expect((await send(route)).status).toBe(401);
    for (const held of combinations) {
      const { status, text } = await send(route, held);
      if (held.includes(needed)) expect([401, 403, 500], held.join()).not.toContain(status);
      else expect(status, held.join()).toBe(403);
      if (!held.includes("read")) expect(text).not.toContain(secret);
    }
  });

  it.each(["/runs", "/%72uns"])("streams from POST %s only with run and read", async (path) => {
    for (const held of combinations) {
      const body = { graph: "echo", threadId: "done" };
      const { text } = await send(`POST ${path}?events=values`, held, body, "text/event-stream");
      expect(text, held.join()).toContain(held.includes("run") && held.includes("read") ? secret : "PermissionDenied");
    }
  });

  it("starts no run when it denies the stream", async () => {
    const { status } = await send("POST /runs", ["run"], { graph: "echo", runId: "denied" }, "text/event-stream");
    expect([status, await store.getRun("denied")]).toEqual([403, undefined]);
  });

  const webhook = `http://${formatAddress(peer.address)}/hook`;
  it.each([
    ["POST /runs", { graph: "echo", threadId: "done", webhook }],
    ["POST /threads/:id/resume", { webhook }],
    ["POST /threads/:id/state", { webhook }],
    ["PUT /schedules/:id", { cron: "0 0 1 1 *", run: { graph: "echo", threadId: "done", webhook } }],
  ])("%s requires read for a webhook", async (route, body) => {
    expect((await send(route, ["run"], body)).status).toBe(403);
  });

  it("shows a failed run's error message only with read", async () => {
    expect((await send("DELETE /runs/failed", ["read", "run"])).text).toContain(secret);
    expect(await send("DELETE /runs/failed", ["run"])).toEqual({
      status: 200,
      text: expect.not.stringContaining(secret),
    });
  });
});

it("restricts a run-only token over RPC in the same way", async () => {
  await using client = connectRuns(formatAddress(server.address), { token: tokenFor(["run"]) });
  expect(JSON.stringify(await client.cancel("failed"))).not.toContain(secret);
  const submitted = client.submit({ graph: "echo", webhook: `http://${formatAddress(peer.address)}/hook` });
  await expect(submitted).rejects.toMatchObject({ code: "PermissionDenied", details: { action: "read" } });
});

describe.each([
  { service: RunService, address: server.address },
  { service: WorkerService, address: worker.address },
  { service: PeerService, address: peer.address },
])("$service.name", ({ service, address }) => {
  const baseUrl = `http://${formatAddress(address)}`;
  const sessionManager = new Http2SessionManager(baseUrl);
  const transport = createGrpcTransport({ baseUrl, sessionManager });
  afterAll(() => sessionManager.abort());

  /** Sends one empty message; in gRPC a unary call is a stream of one. */
  async function call(method: DescMethod, held?: readonly Action[]): Promise<Code | undefined> {
    const streaming = { ...method, methodKind: "bidi_streaming" } as const;
    try {
      const response = await transport.stream(streaming, undefined, undefined, bearer(held), createAsyncIterable([{}]));
      await collect(response.message);
      return undefined;
    } catch (thrown) {
      return ConnectError.from(thrown).code;
    }
  }

  it.each<DescMethod>(service.methods)("$name requires exactly its permissions", async (method) => {
    const needed = actions.filter((action) => rpcs[action].includes(method.name));
    expect(await call(method)).toBe(Code.Unauthenticated);
    for (const held of combinations) {
      const denied = (await call(method, held)) === Code.PermissionDenied;
      expect(denied, held.join()).toBe(needed.some((action) => !held.includes(action)));
    }
  });
});

/** Calls the edge handler in-process. */
import { describe, expect, test } from "vitest";
import {
  connectRuns,
  type EdgeWorkerOptions,
  edgeWorker,
  overFetch,
  parseTokens,
  tokenAccess,
} from "../../../adapters/edge/mod.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { sleep, systemPorts } from "../../../src/ports.ts";
import { scopeRunsToTenant } from "../../../src/run/auth/tenant-isolation.ts";
import { zoneOf } from "../../../src/run/ids.ts";
import { RegionalSaver } from "../../../src/storage/savers.ts";
import { virtualPorts } from "../../../src/testing/mod.ts";

const shouting = new StateGraph({ text: Annotation<string>() })
  .addNode("shout", ({ text }) => ({ text: text.toUpperCase() }))
  .addEdge(START, "shout");
const echo = shouting.compile({ name: "echo" });

function createHandler(options: Partial<EdgeWorkerOptions> = {}) {
  const store = new MemorySaver();
  const worker = edgeWorker(() => ({ access: "open", graphs: [echo], store, ...options }));
  const fetch = (request: Request) => worker.fetch(request);
  return { worker, store, fetch, runs: connectRuns("https://edge.test", { fetch }) };
}

test("runs a graph", async () => {
  const { runs } = createHandler();
  const { runId } = await runs.submit({ graph: "echo", input: { text: "hi" } });
  expect(await runs.wait(runId)).toMatchObject({ output: { text: "HI" }, run: { attempt: 1 } });
  expect((await runs.list()).runs).toHaveLength(1);
});

test("returns 503 instead of 401 when the store rejects the worker's credentials", async () => {
  const { fetch, store } = createHandler({ access: () => ({ subject: "app", actions: ["work"] }) });
  store.setup = () => Promise.reject(new AgentmaticError("Unauthenticated", "bad store password"));
  const body = JSON.stringify({ newRun: { graph: "echo" } });
  const post = { method: "POST", headers: { "content-type": "application/json" }, body };
  const response = await fetch(new Request("https://edge.test/agentmatic.v1.WorkerService/Execute", post));
  expect([response.status, await response.text()]).toEqual([503, expect.stringContaining("bad store password")]);
});

test("generates a tenant's IDs in the thread's zone", async () => {
  const store = new MemorySaver({ zone: "eu", region: "eu-west-1" });
  const { runs: all } = createHandler({ store, region: "eu-west-1" });
  const runs = scopeRunsToTenant(all, "acme", systemPorts.ids);
  const { runId } = await runs.submit({ graph: "echo", threadId: "eu::t", input: { text: "hi" } });
  await runs.wait(runId);
  const { threadId } = await runs.fork({ threadId: "eu::t" });
  expect([runId, threadId].map(zoneOf)).toEqual(["eu", "eu"]);
});

describe("CORS", () => {
  const requestFor = (from: string, method: string) =>
    new Request("https://edge.test/runs", {
      method,
      headers: { origin: from, "access-control-request-method": "POST", "access-control-request-headers": "x-mine" },
    });
  const origins = ["https://app.test"];

  test("allows listed origins", async () => {
    const { fetch } = createHandler({ origins });
    const preflight = await fetch(requestFor("https://app.test", "OPTIONS"));
    expect(preflight.headers.get("access-control-allow-origin")).toBe("https://app.test");
    expect(preflight.headers.get("access-control-allow-headers")).toBe("x-mine");
    const response = await fetch(requestFor("https://app.test", "GET"));
    expect(response.headers.get("access-control-expose-headers")).toContain("grpc-status");
  });

  test("normalizes listed origins and exposes retry-after, without allowing cookies", async () => {
    const { fetch } = createHandler({ origins: ["", "https://App.test:443/"] });
    const { headers } = await fetch(requestFor("https://app.test", "GET"));
    expect(headers.get("access-control-allow-origin")).toBe("https://app.test");
    expect(headers.get("access-control-expose-headers")?.split(",")).toContain("retry-after");
    expect(headers.get("access-control-allow-credentials")).toBeNull();
  });

  test.each([[origins], [undefined]])("does not allow other origins when origins is %j", async (allowed) => {
    const { fetch } = createHandler(allowed ? { origins: allowed } : {});
    for (const method of ["OPTIONS", "GET"]) {
      const { headers } = await fetch(requestFor("https://other.test", method));
      expect(headers.get("access-control-allow-origin")).toBeNull();
    }
  });
});

test("identifies the caller from the headers with contextOf", async () => {
  const { runs, fetch } = createHandler({
    contextOf(headers) {
      const caller = headers.get("x-user");
      if (!caller) throw new AgentmaticError("Unauthenticated", "x-user is missing");
      return { caller };
    },
  });
  await expect(runs.list()).rejects.toMatchObject({ code: "Unauthenticated", message: "x-user is missing" });
  expect((await fetch(new Request("https://edge.test/runs"))).status).toBe(401);
  const asAnn = (request: Request) => {
    request.headers.set("x-user", "ann");
    return fetch(request);
  };
  const annsRuns = connectRuns("https://edge.test", { fetch: asAnn });
  const { runId } = await annsRuns.submit({ graph: "echo", input: { text: "hi" } });
  expect(await annsRuns.get(runId)).toMatchObject({ caller: "ann" });
});

test("a tenant sees only its own runs", async () => {
  const tokens = "a aaaaaaaaaaaaaaaa read,run acme\ng gggggggggggggggg read,run globex";
  const { fetch } = createHandler({ access: tokenAccess(parseTokens(tokens)) });
  const [acme, globex] = ["a", "g"].map((letter) =>
    connectRuns("https://edge.test", { fetch, token: letter.repeat(16) }),
  );
  const { runId } = await acme!.submit({ graph: "echo", input: { text: "hi" } });
  expect(await acme!.wait(runId)).toMatchObject({ output: { text: "HI" } });
  await expect(globex!.get(runId)).rejects.toMatchObject({ code: "NotFound" });
  const headers = { authorization: `Bearer ${"a".repeat(16)}` };
  expect((await fetch(new Request("https://edge.test/metrics", { headers }))).status).toBe(403);
});

test("hides errors thrown by the access function from callers", async () => {
  const { fetch } = createHandler({ access: () => Promise.reject(new Error("connect postgres://owner:secret@db")) });
  for (const path of ["/runs", "/agentmatic.v1.RunService/List"]) {
    const init = { method: "POST", headers: { "content-type": "application/json" }, body: "{}" };
    const response = await fetch(new Request(`https://edge.test${path}`, init));
    expect(response.status).toBe(500);
    expect(await response.text()).not.toContain("secret");
  }
});

test("fails readiness but still serves metrics when the store is down", async () => {
  class UnavailableSaver extends MemorySaver {
    override async identity(): Promise<never> {
      throw new AgentmaticError("Unavailable", "the store is down");
    }
  }
  const store = new UnavailableSaver();
  const { runs, fetch } = createHandler({ store });
  const requestFor = (path: string) => fetch(new Request(`https://edge.test${path}`));
  expect((await requestFor("/healthz")).status).toBe(200);
  expect((await requestFor("/readyz")).status).toBe(503);
  const metrics = await requestFor("/metrics");
  expect(metrics.status).toBe(200);
  expect(await metrics.text()).toMatch(/^agentmatic_queue_depth NaN$/m);
  await expect(runs.submit({ graph: "echo", input: { text: "hi" } })).rejects.toMatchObject({ code: "Unavailable" });
});

test("rejects coordinators when no authentication is configured", async () => {
  const { fetch } = createHandler();
  await expect(overFetch({ fetch }).dial("https://edge.test").describe()).rejects.toMatchObject({
    code: "PermissionDenied",
  });
});

test("enforces a thread's residency rule with a RegionalSaver", async () => {
  const zone = (name: string, region: string) =>
    Object.assign(new MemorySaver({ zone: name, region }), { shared: true });
  const store = new RegionalSaver({ eu: zone("eu", "eu-west-1"), us: zone("us", "us-east-1") });
  const graph = shouting.compile({ name: "echo", checkpointer: store, region: "eu-west-1" });
  await graph.invoke({ text: "kept in the EU" }, { threadId: "eu::t", residency: "eu" });
  const { runs } = createHandler({ store, region: "us-east-1" });
  const violation = { code: "ResidencyViolation", message: expect.stringContaining("us-east-1") };
  await expect(runs.getState({ threadId: "eu::t" })).rejects.toMatchObject(violation);
  await expect(runs.submit({ graph: "echo", threadId: "eu::t", input: {} })).rejects.toMatchObject(violation);
});

test("returns the status but no state to a caller outside the allowed regions", async () => {
  const { fetch } = createHandler({ store: new MemorySaver({ region: "eu-west-1" }), region: "eu-west-1" });
  const from = (region: string) =>
    connectRuns("https://edge.test", {
      fetch: (request) => {
        request.headers.set("agentmatic-region", region);
        return fetch(request);
      },
    });
  const { runId } = await from("eu-west-1").submit({
    graph: "echo",
    input: { text: "hi" },
    context: { residency: { regions: ["eu"] } },
  });
  expect(await from("eu-west-1").wait(runId)).toMatchObject({ output: { text: "HI" } });
  const usClient = from("us-east-1");
  expect(await usClient.wait(runId)).toMatchObject({ output: null, run: { status: "succeeded" } });
  await expect(usClient.getState({ threadId: runId })).rejects.toMatchObject({ code: "ResidencyViolation" });
});

test("applies custom zone definitions to residency rules", async () => {
  const store = new MemorySaver({ region: "eu-west-1" });
  const run = { graph: "echo", input: { text: "hi" }, context: { residency: { regions: ["eu"] } } };
  await createHandler({ store, region: "eu-west-1" }).runs.submit(run);
  const { runs } = createHandler({ store, region: "eu-west-1", zones: { eu: ["frankfurt-2"] } });
  await expect(runs.submit(run)).rejects.toMatchObject({ code: "ResidencyViolation" });
});

test("rejects a MemorySaver created per request, which would lose every run", async () => {
  const worker = edgeWorker(() => ({ access: "open", graphs: [echo], store: new MemorySaver() }));
  await worker.fetch(new Request("https://edge.test/healthz"));
  await expect(worker.fetch(new Request("https://edge.test/healthz"))).rejects.toMatchObject({
    code: "InvalidArgument",
    details: { field: "store" },
  });
});

test("a cron trigger finishes abandoned runs", async () => {
  const store = new MemorySaver();
  // Each request gets its own virtual timers, which stop when the platform ends the request.
  let ports = virtualPorts();
  const worker = edgeWorker(() => ({ access: "open", graphs: [echo], store, ports }));
  const runs = connectRuns("https://edge.test", { fetch: (request) => worker.fetch(request) });
  const { runId } = await runs.submit({ graph: "echo", input: { text: "hi" } });
  ports = virtualPorts();
  expect(await runs.get(runId)).toMatchObject({ status: "queued" });
  ports = virtualPorts();
  await ports.settle(worker.scheduled({}));
  expect(await runs.get(runId)).toMatchObject({ status: "succeeded", attempt: 1 });
});

test("resumes an unfinished run from its last checkpoint when the next reader joins", async () => {
  const store = new MemorySaver();
  const ports = virtualPorts();
  const ran: string[] = [];
  const step = (name: string) => async () => {
    ran.push(name);
    await sleep(ports.timers, 15_000);
    return { text: name };
  };
  const long = new StateGraph({ text: Annotation<string>() })
    .addNode("one", step("one"))
    .addNode("two", step("two"))
    .addNode("three", step("three"))
    .addEdge(START, "one")
    .addEdge("one", "two")
    .addEdge("two", "three")
    .compile({ name: "long" });
  const worker = edgeWorker(() => ({ access: "open", graphs: [long], store, ports }));
  const backgroundWork: Promise<unknown>[] = [];
  const runs = connectRuns("https://edge.test", {
    fetch: (request) => worker.fetch(request, {}, { waitUntil: (work) => backgroundWork.push(work) }),
  });
  const { runId } = await ports.settle(runs.submit({ graph: "long", input: {} }));
  const events = runs.join(runId, { events: ["updates"] })[Symbol.asyncIterator]();
  await ports.settle(events.next());
  // The reader disconnects during the second step, and the platform allows the request 30 more seconds.
  const leftMs = ports.clock.monotonicMs();
  await events.return?.();
  await ports.settle(Promise.all(backgroundWork));
  expect(ports.clock.monotonicMs() - leftMs).toBeLessThan(30_000);
  const left = await ports.settle(runs.get(runId));
  expect(left).toMatchObject({ status: "queued" });
  const rejoinedAtMs = ports.clock.monotonicMs();
  expect(await ports.settle(runs.wait(runId))).toMatchObject({
    run: { status: "succeeded" },
    output: { text: "three" },
  });
  expect(ports.clock.monotonicMs() - rejoinedAtMs).toBeLessThan(16_000);
  // The third step was in flight when the request ended.
  expect(ran).toEqual(["one", "two", "three", "three"]);
});
